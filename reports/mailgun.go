package reports

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"hash/maphash"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/bounce"
)

// maxMailgunTokens is the size of one generation of remembered tokens.
const maxMailgunTokens = 100_000

type mailgun struct {
	keys []string
	seed maphash.Seed

	mu            sync.Mutex
	recent, older map[uint64]uint64 // event hashes by token hash
}

func newMailgun(keys []string) (source, error) {
	v := &mailgun{keys: keys, seed: maphash.MakeSeed(), recent: map[uint64]uint64{}}
	return source{channel: notifyq.ChannelEmail, maxBytes: maxBodyBytes, parse: v.parse}, checkSecrets(keys)
}

type mailgunRequest struct {
	Signature struct{ Timestamp, Token, Signature scalar }
	Event     json.RawMessage `json:"event-data"`
}

func (v *mailgun) parse(_ context.Context, r *request) ([]notifyq.Report, error) {
	body, err := decode[mailgunRequest](r.body)
	if err != nil {
		return nil, err
	}

	s := body.Signature
	signature, err := hex.DecodeString(string(s.Signature))
	if err != nil || !validHMAC(sha256.New, v.keys, string(s.Timestamp+s.Token), signature) {
		return nil, errSignature
	}

	if err := r.checkAge(string(s.Timestamp), 8*time.Hour); err != nil {
		return nil, err
	}

	switch e, err := decode[mailgunEvent](body.Event); {
	case e.Event == "":
		return nil, invalid("event-data", "must be an object with an event type")
	case err != nil && e.report().Kind != "": // an unknown type may have fields of any shape
		return nil, err
	case !v.bind(string(s.Token), e):
		return nil, unauthorized("the signature was already used for a different event")
	default:
		return about(e.report(), cmp.Or(e.Recipient, e.rejectedRecipient())), nil
	}
}

// bind ties a token to the first event that used it, because Mailgun's signature does not cover the event. It accepts
// the same event again, which may be a retry.
func (v *mailgun) bind(token string, e mailgunEvent) bool {
	key := maphash.String(v.seed, token)
	event := maphash.Comparable(v.seed, e)
	v.mu.Lock()
	defer v.mu.Unlock()

	if first := cmp.Or(v.recent[key], v.older[key]); first != 0 {
		return first == event
	}

	if len(v.recent) == maxMailgunTokens {
		v.recent, v.older = map[uint64]uint64{}, v.recent
	}

	v.recent[key] = event
	return true
}

type mailgunEvent struct {
	ID        string
	Event     string
	Severity  string
	Reason    string
	Recipient string
	Timestamp scalar
	Variables tags `json:"user-variables"`
	Reject    struct{ Reason string }
	Message   struct {
		Headers struct {
			MessageID string `json:"message-id"`
			To        string
		}
	}
	Status struct {
		Code         scalar
		Message      scalar
		Description  scalar
		EnhancedCode scalar `json:"enhanced-code"`
	} `json:"delivery-status"`
}

// rejectedRecipient returns the address of a rejected message, whose event has no recipient field.
func (e *mailgunEvent) rejectedRecipient() string {
	if e.Event != "rejected" {
		return ""
	}
	return e.Message.Headers.To
}

func (e *mailgunEvent) report() notifyq.Report {
	r := notifyq.Report{
		JobID:      e.Variables.job,
		ProviderID: strings.Trim(e.Message.Headers.MessageID, "<>"),
		At:         eventTime(string(e.Timestamp)),
	}

	r.EventID = r.At.Format(time.DateOnly) + "/" + e.ID // IDs are unique only within a day
	switch e.Event {
	case "accepted":
		r.Kind = notifyq.ReportAccepted
	case "rejected":
		r.Kind = notifyq.ReportDropped
		r.Detail = e.Reject.Reason
	case "delivered":
		r.Kind = notifyq.ReportDelivered
	case "complained":
		r.Kind = notifyq.ReportComplained
	case "unsubscribed":
		r.Kind = notifyq.ReportUnsubscribed
	case "failed":
		f := bounce.Failure{
			Status:     string(cmp.Or(e.Status.EnhancedCode, e.Status.Code)),
			Diagnostic: string(cmp.Or(e.Status.Message, e.Status.Description)),
		}

		r.Kind = e.failureKind(f)
		r.Code = string(e.Status.Code)
		r.MayBeOptOut = e.Reason == "suppress-unsubscribe" || e.Reason == "suppress-complaint"
		describe(&r, f)
	}

	return r
}

func (e *mailgunEvent) failureKind(f bounce.Failure) notifyq.ReportKind {
	switch {
	case strings.HasPrefix(e.Reason, "suppress-"):
		return notifyq.ReportDropped
	case e.Severity != "permanent":
		return notifyq.ReportDelayed
	case e.Reason == "bounce", e.Reason == "hardfail":
		return notifyq.ReportBounced
	case e.Reason == "generic", e.Reason == "":
		return bounceKind(f)
	default:
		return notifyq.ReportSoftBounced
	}
}

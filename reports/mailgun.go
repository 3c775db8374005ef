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

const mailgunRetryPeriod = 8 * time.Hour

type mailgun struct {
	keys []string
	seed maphash.Seed

	mu     sync.Mutex
	recent map[uint64]uint64 // event hashes by token hash
	older  map[uint64]uint64 // the previous generation of recent
}

func newMailgun(keys []string) (source, error) {
	if err := checkSecrets(keys); err != nil {
		return source{}, err
	}

	v := &mailgun{keys: keys, seed: maphash.MakeSeed(), recent: map[uint64]uint64{}}
	return source{channel: notifyq.ChannelEmail, maxBytes: maxBodyBytes, parse: v.parse}, nil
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
	if err := v.verify(r, body); err != nil {
		return nil, err
	}

	// An unknown type may have fields of any shape, so a decoding error counts only for known types.
	event, decodeErr := decode[mailgunEvent](body.Event)
	if event.Event == "" {
		return nil, invalid("event-data", "must be an object with an event type")
	}
	report := event.report()
	if decodeErr != nil && report.Kind != "" {
		return nil, decodeErr
	}

	if !v.bindToken(string(body.Signature.Token), event) {
		return nil, unauthorized("the signature was already used for a different event")
	}

	recipient := cmp.Or(event.Recipient, event.rejectedRecipient())
	return reportsFor(report, recipient), nil
}

func (v *mailgun) verify(r *request, body mailgunRequest) error {
	signed := body.Signature
	signature, err := hex.DecodeString(string(signed.Signature))
	if err != nil {
		return errSignature
	}
	if !validHMAC(sha256.New, v.keys, string(signed.Timestamp+signed.Token), signature) {
		return errSignature
	}

	return r.checkAge(string(signed.Timestamp), mailgunRetryPeriod)
}

// bindToken ties a token to the first event that used it, because Mailgun's signature does not cover the event. It accepts
// the same event again, which may be a retry.
func (v *mailgun) bindToken(token string, e mailgunEvent) bool {
	key := maphash.String(v.seed, token)
	event := maphash.Comparable(v.seed, e)

	v.mu.Lock()
	defer v.mu.Unlock()

	if first := cmp.Or(v.recent[key], v.older[key]); first != 0 {
		return first == event
	}

	if len(v.recent) == maxMailgunTokens {
		v.older = v.recent
		v.recent = map[uint64]uint64{}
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
	report := notifyq.Report{
		JobID:      e.Variables.job,
		ProviderID: strings.Trim(e.Message.Headers.MessageID, "<>"),
		At:         eventTime(string(e.Timestamp)),
	}

	report.EventID = report.At.Format(time.DateOnly) + "/" + e.ID // IDs are unique only within a day

	switch e.Event {
	case "accepted":
		report.Kind = notifyq.ReportAccepted
	case "rejected":
		report.Kind = notifyq.ReportDropped
		report.Detail = e.Reject.Reason
	case "delivered":
		report.Kind = notifyq.ReportDelivered
	case "complained":
		report.Kind = notifyq.ReportComplained
	case "unsubscribed":
		report.Kind = notifyq.ReportUnsubscribed
	case "failed":
		f := bounce.Failure{
			Status:     string(cmp.Or(e.Status.EnhancedCode, e.Status.Code)),
			Diagnostic: string(cmp.Or(e.Status.Message, e.Status.Description)),
		}

		report.Kind = e.failureKind(f)
		report.Code = string(e.Status.Code)
		report.MayBeOptOut = e.Reason == "suppress-unsubscribe" || e.Reason == "suppress-complaint"
		applyFailure(&report, f)
	}

	return report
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

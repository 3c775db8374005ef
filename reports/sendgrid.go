package reports

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/bounce"
)

const sendGridRetryPeriod = 24 * time.Hour

type sendGrid struct{ keys []*ecdsa.PublicKey }

func newSendGrid(keys []string) (source, error) {
	var v sendGrid
	for _, text := range keys {
		der, _ := base64.StdEncoding.DecodeString(text) // a malformed key fails below
		if key := secret.PEMKey(text); key != nil {
			der = key
		}

		parsed, _ := x509.ParsePKIXPublicKey(der)
		key, ok := parsed.(*ecdsa.PublicKey)
		if !ok {
			return source{}, errors.New("must contain the event webhook's verification keys in base64, as SendGrid shows them")
		}

		v.keys = append(v.keys, key)
	}

	return source{channel: notifyq.ChannelEmail, maxBytes: maxBodyBytes, parse: v.parse}, nil
}

func (v sendGrid) verify(r *request) error {
	signature, err := base64.StdEncoding.DecodeString(r.header.Get("X-Twilio-Email-Event-Webhook-Signature"))
	if err != nil {
		return errSignature
	}

	timestamp := r.header.Get("X-Twilio-Email-Event-Webhook-Timestamp")
	h := sha256.New()
	h.Write([]byte(timestamp))
	h.Write(r.body)
	digest := h.Sum(nil)

	for _, key := range v.keys {
		if ecdsa.VerifyASN1(key, digest, signature) {
			return r.checkAge(timestamp, sendGridRetryPeriod)
		}
	}
	return errSignature
}

func (v sendGrid) parse(_ context.Context, r *request) ([]notifyq.Report, error) {
	if err := v.verify(r); err != nil {
		return nil, err
	}

	events, err := decodeBatch(r.body)
	if err != nil {
		return nil, err
	}

	reports := make([]notifyq.Report, 0, len(events))
	for i, raw := range events {
		e, ok := decodeSendGridEvent(raw)
		if !ok {
			return nil, invalid(fmt.Sprintf("body[%d]", i), "must be an object with an event type")
		}
		reports = append(reports, reportsFor(e.report(), string(e["email"]))...)
	}
	return reports, nil
}

// sendGridEvent is a map because custom arguments share the object, and a struct would take "Email" for "email".
type sendGridEvent map[string]scalar

// decodeSendGridEvent returns false unless raw is an object with an event type.
func decodeSendGridEvent(raw []byte) (sendGridEvent, bool) {
	e, err := decode[sendGridEvent](raw)
	if err != nil {
		return nil, false
	}
	return e, e["event"] != ""
}

func (e sendGridEvent) bounceKind() notifyq.ReportKind {
	if cmp.Or(e["type"], e["event"]) != "bounce" {
		return notifyq.ReportSoftBounced
	}

	switch e["bounce_classification"] {
	case "Technical", "Technical Failure", "Content", "Reputation", "Frequency/Volume", "Frequency or Volume Too High":
		return notifyq.ReportSoftBounced // the address is not the cause
	default:
		return notifyq.ReportBounced
	}
}

func (e sendGridEvent) report() notifyq.Report {
	report := notifyq.Report{
		EventID: string(e["sg_event_id"]),
		JobID:   jobID(string(e[jobTag])),
		At:      eventTime(string(e["timestamp"])),
	}

	report.ProviderID, _, _ = strings.Cut(string(e["sg_message_id"]), ".") // the rest names SendGrid's server
	failure := bounce.Failure{Status: string(e["status"]), Diagnostic: string(cmp.Or(e["reason"], e["response"]))}

	switch e["event"] {
	case "processed":
		report.Kind = notifyq.ReportAccepted
	case "delivered":
		report.Kind = notifyq.ReportDelivered
	case "dropped":
		report.Kind = notifyq.ReportDropped
		report.Detail = failure.Diagnostic
		reason := strings.ToLower(report.Detail)
		report.MayBeOptOut = strings.Contains(reason, "unsubscribe") || strings.Contains(reason, "spam report")
	case "deferred":
		report.Kind = notifyq.ReportDelayed
		applyFailure(&report, failure)
	case "bounce", "blocked":
		report.Kind = e.bounceKind()
		applyFailure(&report, failure)
	case "spamreport":
		report.Kind = notifyq.ReportComplained
	case "unsubscribe":
		report.Kind = notifyq.ReportUnsubscribed
	case "group_unsubscribe":
		// Without a job ID, the group belongs to another application's mail.
		if report.JobID != uuid.Nil {
			report.Kind = notifyq.ReportUnsubscribed
			report.List = "group " + string(e["asm_group_id"])
		}
	case "group_resubscribe":
		report.Kind = notifyq.ReportResubscribed
		report.List = "group " + string(e["asm_group_id"])
	}

	return report
}

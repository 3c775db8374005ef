package console

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/server/mailpreview"
)

// jobPage is the template data for one job.
type jobPage struct {
	notifyq.Job
	Causes    []shownCause
	Events    []shownCause // why the job's event is unpublished
	Timeline  part[[]timelineEntry]
	Revealed  bool
	Payload   string            // once revealed
	Truncated bool              // Payload is only the first maxPayloadShown bytes
	Mail      *mailpreview.Mail // set if the revealed payload is an email
}

// Redrivable reports whether the job can be redriven.
func (p *jobPage) Redrivable() bool {
	return hasFailed(p.Status) && p.ErasedAt.IsZero() && p.Reason != notifyq.ReasonExpired && (p.ExpiresAt.IsZero() || p.ExpiresAt.After(time.Now()))
}

// shownCause is a cause with a link to the page where it can be resolved.
type shownCause struct {
	notifyq.Cause
	Link, To string
}

// job serves a job's page with personal data masked.
func (s *site) job(req *request) error { return req.showJob(nil) }

// revealJob records the access in the audit log, then serves the unmasked page.
func (s *site) revealJob(req *request) error {
	if req.viewer.NoReveal {
		return errNoReveal
	}
	id, err := req.jobID()
	if err != nil {
		return err
	}
	op, err := req.operation()
	if err != nil {
		return err
	}
	if op.Reason == "" {
		return errNoReason
	}
	revealed, err := req.client.Reveal(req.ctx(), id, op)
	if err != nil {
		return err
	}
	return req.showJob(&revealed)
}

func (s *site) redriveJob(req *request) error { return req.changeJob(req.client.Redrive, "redriven") }

func (s *site) cancelJob(req *request) error { return req.changeJob(req.client.Cancel, "cancelled") }

func (s *site) sendJobNow(req *request) error { return req.changeJob(req.client.SendNow, "due") }

func (req *request) changeJob(change func(ctx context.Context, id uuid.UUID, op notifyq.Operation) (notifyq.Job, error), notice string) error {
	id, err := req.jobID()
	if err != nil {
		return err
	}
	op, err := req.operation()
	if err != nil {
		return err
	}
	if _, err := change(req.ctx(), id, op); err != nil {
		return err
	}
	return req.done("jobs/"+id.String(), notice)
}

func (req *request) jobID() (uuid.UUID, error) {
	id, err := uuid.Parse(req.r.PathValue("id"))
	if err != nil {
		return id, errNoJob
	}
	return id, nil
}

// showJob masks personal data if revealed is nil.
func (req *request) showJob(revealed *notifyq.Revealed) error {
	id, err := req.jobID()
	if err != nil {
		return err
	}
	why, err := req.client.Explain(req.ctx(), id)
	if err != nil {
		return err
	}
	page := jobPage{Job: why.Job, Revealed: revealed != nil}
	for i := range why.Causes {
		switch c := req.linked(&why.Causes[i], id); c.Code {
		case notifyq.CauseEventWaiting, notifyq.CauseEventParked, notifyq.CauseReceiverDisabled:
			page.Events = append(page.Events, c)
		default:
			page.Causes = append(page.Causes, c)
		}
	}
	if revealed != nil {
		page.reveal(revealed.Payload, req.w.Header())
	} else {
		page.Recipient, page.LastError, page.IdempotencyKey = maskedRecipient(page.Recipient), maskedText(page.LastError), mask.Key(page.IdempotencyKey, why.Job.Recipient)
		page.Warning = maskedText(page.Warning)
	}
	page.Timeline = loadOne(req.ctx(), req.options.Logger, func(ctx context.Context) ([]timelineEntry, error) {
		return req.timeline(ctx, &why.Job, revealed != nil)
	})
	req.render(http.StatusOK, "job", string(why.Job.Channel)+" to "+maskedRecipient(why.Job.Recipient), &page)
	return nil
}

// maxPayloadShown limits the JSON on the page, because attachments can take many megabytes.
const maxPayloadShown = 256 << 10

// reveal adds the payload to the page, and renders it if it is an email.
func (p *jobPage) reveal(payload json.RawMessage, header http.Header) {
	if p.Truncated = len(payload) > maxPayloadShown; p.Truncated {
		p.Payload = strings.ToValidUTF8(string(payload[:maxPayloadShown]), "")
	} else {
		p.Payload = indented(payload)
	}
	if mail, err := mailpreview.Parse(payload); err == nil {
		p.Mail = &mail
		if mail.HTML != "" {
			mailpreview.AllowFrame(header)
		}
	}
}

// linked adds the relevant link to a cause.
func (req *request) linked(c *notifyq.Cause, id uuid.UUID) shownCause {
	shown := shownCause{Cause: *c}
	switch c.Code { //nolint:exhaustive // other causes need no link
	case notifyq.CauseChannelPaused, notifyq.CauseNoWorker, notifyq.CauseWorkerGone, notifyq.CauseBehind:
		shown.Link, shown.To = "channels", "Channels and workers"
	case notifyq.CauseEventParked, notifyq.CauseReceiverDisabled:
		shown.Link, shown.To = eventsOf(c.By), "View parked events"
	case notifyq.CauseProviderLeftAlone, notifyq.CauseCircuitOpen, notifyq.CauseThrottled:
		if c.JobID != uuid.Nil && c.JobID != id {
			shown.Link, shown.To = "jobs/"+c.JobID.String(), "View the error"
		}
	}
	if req.viewer.Tenant != nil {
		shown.Link = ""
	}
	return shown
}

// indented pretty-prints a payload.
func indented(payload json.RawMessage) string {
	var b bytes.Buffer
	if json.Indent(&b, payload, "", "  ") != nil {
		return string(payload)
	}
	return strings.TrimSpace(b.String())
}

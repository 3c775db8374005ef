package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/jobtext"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/server/mailpreview"
)

// jobPage is the template data for one job.
type jobPage struct {
	notifyq.Job
	Unmasked  string // the recipient, only for its tag
	Causes    []shownCause
	Events    []shownCause // why the job's event is unpublished
	Timeline  part[[]timelineEntry]
	Similar   string // the URL of the jobs with the same error
	Revealed  bool
	CallerKey string // set if the job's own key was generated
	shownMessage
}

// shownMessage is the part of a job's page that a reveal adds.
type shownMessage struct {
	HasMessage    bool
	TemplateState string
	Notes         []string
	Mail          *mailpreview.Mail
	Short         *shortMessage
	Sources       []shownJSON
}

// shortMessage is the text of an SMS, push or chat message.
type shortMessage struct{ Title, Text, Body string }

type shownJSON struct{ Label, Text string }

// Redrivable reports whether the job can be redriven. Explain has no advice for a job that was withdrawn or is not needed.
func (p *jobPage) Redrivable() bool {
	if p.Sensitive || (p.FallbackFor == uuid.Nil && p.FallbackStarted) || (len(p.Causes) > 0 && p.Causes[0].Do == "") {
		return false
	}
	return hasFailed(p.Status) && p.ErasedAt.IsZero() && p.Reason != notifyq.ReasonExpired && (p.ExpiresAt.IsZero() || p.ExpiresAt.After(time.Now()))
}

// addDelivery adds the cause for the job's delivery state. It replaces the provider's acceptance, unless that cause also
// describes a fallback.
func (p *jobPage) addDelivery(c shownCause) {
	if p.Status != notifyq.StatusSent {
		p.Causes = append(p.Causes, c)
		return
	}

	p.Causes = slices.DeleteFunc(p.Causes, func(c shownCause) bool { return c.Code == notifyq.CauseSent && p.FallbackID == uuid.Nil })
	c.Do = "" // the page shows the reports
	p.Causes = slices.Insert(p.Causes, 0, c)
}

// ReportDetail returns the provider's explanation of a sent job's bad delivery state, or "".
func (p *jobPage) ReportDetail() (detail string) {
	for i := range p.Timeline.Value {
		if e := &p.Timeline.Value[i]; e.IsOwnReport && e.Class == "bad" && p.Tone() == "bad" && p.Status == notifyq.StatusSent {
			detail = cmp.Or(e.Detail, e.Code)
		}
	}
	return detail
}

// Tone returns the CSS class of the first cause.
func (p *jobPage) Tone() string {
	switch {
	case p.Status != notifyq.StatusSent:
	case isBadDelivery(p.DeliveryState):
		return "bad"
	case p.Warning != "":
		return "warn"
	}
	return stateClass(p.Status)
}

// GroupPaused reports whether the job is waiting for its group to be resumed.
func (p *jobPage) GroupPaused() bool {
	return slices.ContainsFunc(p.Causes, func(c shownCause) bool { return c.Code == notifyq.CauseGroupPaused })
}

// Condition describes when a pending job becomes due, or returns "" if only its due time matters.
func (p *jobPage) Condition() string {
	switch {
	case heldByGroup(&p.Job):
		return "When the group is resumed"
	case waitsForPrimary(&p.Job):
		return "If the primary job fails or misses its deadline"
	default:
		return ""
	}
}

// WaitsFor names the reason why a job that is already due has not been sent, or returns "".
func (p *jobPage) WaitsFor() string {
	if len(p.Causes) == 0 || p.NextAttemptAt.After(time.Now()) {
		return ""
	}
	return waitLabels[p.Causes[0].Code]
}

func waitsForPrimary(j *notifyq.Job) bool { return j.FallbackFor != uuid.Nil && !j.FallbackStarted }

// SendNowEffect describes what the "Send now" button does.
func (p *jobPage) SendNowEffect() string {
	switch {
	case waitsForPrimary(&p.Job):
		return "The deadline moves to now. If the fallback then starts, a pending primary job is cancelled."
	case p.Digest.Window > 0:
		return "The digest's window ends, and the items collected so far are sent."
	default:
		return "The job becomes due immediately."
	}
}

// Related returns the IDs of linked jobs by label.
func (p *jobPage) Related() map[string]uuid.UUID {
	related := map[string]uuid.UUID{"Fallback": p.FallbackID, "Fallback for": p.FallbackFor, "Digest": p.DigestID}
	maps.DeleteFunc(related, func(_ string, id uuid.UUID) bool { return id == uuid.Nil })
	return related
}

// shownCause is a cause with a link to the page where it can be resolved.
type shownCause struct {
	notifyq.Cause
	Link string
	To   string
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

	job, err := req.client.Get(req.ctx(), id)
	if err != nil {
		return err
	}
	if job.Sensitive {
		return errSensitive
	}

	revealed, err := req.client.Reveal(req.ctx(), id, op)
	if err != nil {
		return err
	}

	return req.showJob(&revealed)
}

func (s *site) redriveJob(req *request) error {
	return req.changeJob(req.client.Redrive, "redriven")
}

func (s *site) cancelJob(req *request) error {
	return req.changeJob(req.client.Cancel, "cancelled")
}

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

	req.hideFreeText(&why.Job)
	page := jobPage{Job: why.Job, Unmasked: why.Job.Recipient, Revealed: revealed != nil}
	page.Similar = groupURL(page.Status, page.Channel, id, failureGroup(&why.Job))
	for i := range why.Causes {
		switch c := req.linked(&why.Causes[i], &why.Job); c.Code {
		case notifyq.CauseEventWaiting, notifyq.CauseEventParked, notifyq.CauseReceiverDisabled:
			page.Events = append(page.Events, c)
		case notifyq.CauseBounced, notifyq.CauseComplained, notifyq.CauseDropped, notifyq.CauseDelivered:
			page.addDelivery(c)
		default:
			page.Causes = append(page.Causes, c)
		}
	}

	keyed := []notifyq.Job{why.Job}
	req.usePrimaryKeys(req.ctx(), keyed)

	if key := jobtext.CallerKey(keyed[0].IdempotencyKey); key != page.IdempotencyKey {
		page.CallerKey = key
	}

	if revealed != nil {
		page.reveal(revealed, req.w.Header())
	} else {
		page.Recipient = maskedRecipient(page.Recipient)
		page.LastError = maskedText(page.LastError)
		page.IdempotencyKey = mask.Key(page.IdempotencyKey, why.Job.Recipient)
		page.Warning, page.Digest.Key = maskedText(page.Warning), mask.Key(page.Digest.Key, why.Job.Recipient)
		page.User, page.CallerKey = mask.Key(page.User, why.Job.Recipient), mask.Key(page.CallerKey, why.Job.Recipient)
	}

	page.Timeline = loadOne(req.ctx(), req.options.Logger, func(ctx context.Context) ([]timelineEntry, error) {
		return req.timeline(ctx, &why.Job, revealed != nil)
	})

	req.render(http.StatusOK, "job", string(why.Job.Channel)+" to "+maskedRecipient(why.Job.Recipient), &page)
	return nil
}

// maxPayloadShown limits the JSON on the page, because attachments can take many megabytes.
const maxPayloadShown = 256 << 10

// reveal adds the message and the stored payload to the page.
func (m *shownMessage) reveal(r *notifyq.Revealed, header http.Header) {
	m.HasMessage = r.Message != nil
	m.TemplateState = r.TemplateState
	m.Notes = r.Notes
	switch {
	case !r.Job.ErasedAt.IsZero():
	case r.Message == nil || bytes.Equal(r.Message, r.Payload):
		m.addSource("JSON", r.Payload)
	default:
		m.addSource("Rendered JSON", r.Message)
		m.addSource("Stored JSON", r.Payload)
	}

	var short shortMessage
	channel, _, _ := strings.Cut(string(r.Job.Channel), ".") // a digest's summary is a valid email on every channel
	if mail, err := mailpreview.Parse(r.Message); err == nil && !slices.Contains([]string{"SMS", "PUSH", "CHAT"}, channel) {
		m.Mail = &mail
		if mail.HTML != "" {
			mailpreview.AllowFrame(header)
		}
	} else if len(r.Message) <= maxPayloadShown && json.Unmarshal(r.Message, &short) == nil && short != (shortMessage{}) {
		m.Short = &short
		if channel == "SMS" {
			short.Title = ""
		}
	}
}

func (m *shownMessage) addSource(label string, payload json.RawMessage) {
	if len(payload) > maxPayloadShown {
		m.Sources = append(m.Sources, shownJSON{label + " (first 256 KiB)", strings.ToValidUTF8(string(payload[:maxPayloadShown]), "")})
	} else {
		m.Sources = append(m.Sources, shownJSON{label, indented(payload)})
	}
}

// linked adds the relevant link to a cause.
func (req *request) linked(c *notifyq.Cause, job *notifyq.Job) shownCause {
	shown := shownCause{Cause: *c}
	if c.Code == notifyq.CauseCancelled && c.By == "" && isUnneeded(job) { // the timeline has the reason in words
		shown.Reason = ""
	}

	switch c.Code { //nolint:exhaustive // other causes need no link
	case notifyq.CauseGroupPaused:
		return shownCause{*c, "groups" + groupQuery(job.Tenant, job.Group), "View the group"}
	case notifyq.CauseQuietHours, notifyq.CauseCategoryLimit:
		return shownCause{*c, "policies", "View category policies"}
	case notifyq.CauseTenantPaused, notifyq.CauseTenantRate, notifyq.CauseTenantQuota:
		return shownCause{*c, "tenants" + tenantQuery(job.Tenant), "View the tenant's limits"}
	case notifyq.CauseSuppressed:
		return shownCause{*c, "suppressions", "View suppressions"}
	case notifyq.CauseDigested:
		return shownCause{*c, "jobs/" + job.DigestID.String(), "View the digest"}
	case notifyq.CauseChannelPaused, notifyq.CauseChannelBudget, notifyq.CauseNoWorker, notifyq.CauseWorkerGone, notifyq.CauseBehind:
		shown.Link = "channels"
		shown.To = "Channels and workers"
	case notifyq.CauseEventParked, notifyq.CauseReceiverDisabled:
		shown.Link = eventsOf(c.By)
		shown.To = "View parked events"
	case notifyq.CauseProviderLeftAlone, notifyq.CauseCircuitOpen, notifyq.CauseThrottled:
		if c.JobID != uuid.Nil && c.JobID != job.ID {
			shown.Link = "jobs/" + c.JobID.String()
			shown.To = "View the error"
		}
	}

	if req.viewer.Tenant != nil { // these links need access to all tenants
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

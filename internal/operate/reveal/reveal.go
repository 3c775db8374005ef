// Package reveal shows a job's payload and message to an operator, and audits the access.
package reveal

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Job implements notifyq.Client.Reveal.
func Job(ctx context.Context, c *action.Client, id uuid.UUID, op notifyqtype.Operation) (notifyqtype.Revealed, error) {
	if c.ScopeErr != nil {
		return notifyqtype.Revealed{}, c.ScopeErr
	}
	if strings.TrimSpace(op.Reason) == "" {
		return notifyqtype.Revealed{}, action.Invalid("Reason", "must not be blank")
	}

	var state store.RenderState // for an item, that of its digest
	revealed, err := action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.Revealed]{
		Name: "reveal",
		Op:   op,
		Run: func(q store.Querier) (notifyqtype.Revealed, error) {
			found, err := c.Store.Reveal(ctx, q, id, c.Tenant, op)
			if err != nil {
				return notifyqtype.Revealed{}, err
			}
			if len(found) == 0 {
				return notifyqtype.Revealed{}, notifyqtype.ErrNotFound
			}
			row := &found[0]

			state, err = c.Store.RenderState(ctx, q, cmp.Or(row.Job.DigestID, id))
			if err != nil {
				return notifyqtype.Revealed{}, err
			}
			return notifyqtype.Revealed{Job: jobs.Visible(c, &row.Job), Payload: row.Payload}, nil
		},
		OnCommit: func(revealed notifyqtype.Revealed) { jobs.LogJob(c, "job.revealed", op)(revealed.Job) },
	})
	if err != nil {
		return notifyqtype.Revealed{}, err
	}

	switch {
	case !revealed.Job.ErasedAt.IsZero():
		addNote(&revealed, "The payload was erased with the recipient's data.")
	case revealed.Job.Sensitive:
		addNote(&revealed, "The message of a sensitive job is never shown.")
	case revealed.Job.Digest.Window > 0:
		addNote(&revealed, "This item is not sent as a message of its own. "+itemNote(&revealed.Job, state))
	default:
		addMessage(ctx, c, &revealed, state) // after the commit, because a template cannot be interrupted
	}

	return revealed, nil
}

func addNote(r *notifyqtype.Revealed, text string) { r.Notes = append(r.Notes, text) }

func itemNote(item *notifyqtype.Job, ofDigest store.RenderState) string {
	id := item.DigestID.String()

	switch {
	case item.Status == notifyqtype.StatusPending || item.Status == notifyqtype.StatusProcessing:
		return "It is waiting for its digest."
	case item.DigestID == uuid.Nil:
		return "It ended before it joined a digest."
	case !ofDigest.Exists:
		return "Its digest has been deleted."
	case !ofDigest.Sent:
		return "Its digest " + id + " is not recorded as sent."
	case ofDigest.Rendering != nil && slices.Contains(ofDigest.Rendering.Omitted, item.ID):
		why := store.WhyOmitted(ofDigest.Rendering.Omissions[item.ID].Reason)
		return "Its digest " + id + " was sent without it, because " + why + "."
	default:
		return "Reveal its digest " + id + " to see the message."
	}
}

// addMessage sets revealed.Message, or adds a note that says why it cannot.
func addMessage(ctx context.Context, c *action.Client, revealed *notifyqtype.Revealed, state store.RenderState) {
	job := &revealed.Job
	set := cmp.Or(c.Users.Get().Templates, c.Templates)
	if find := c.SampleTemplates; find != nil {
		set = cmp.Or(find(job.Category, ""), set)
	}

	sent := revealed.Job.Status == notifyqtype.StatusSent
	neverTried := job.AttemptCount == 0 && job.RedriveCount == 0 && job.LastError == ""
	if !sent && neverTried {
		addNote(revealed, "This message has not been sent.")
	} else if !sent {
		addNote(revealed, "This message is not recorded as sent. The job's attempts show whether a provider may have accepted it.")
	}

	templated := content.IsTemplate(revealed.Payload) || (job.DigestSize > 0 && digest.HasTemplates(revealed.Payload))
	switch {
	case state.Rendering != nil && !state.Rendering.HasOnlyOmissions():
		// The worker has recorded how it rendered the message.
		templated = templated || state.Rendering.Version != ""
	case !templated && job.DigestSize == 0:
		revealed.Message = revealed.Payload
		return
	default:
		templated = templated || set != nil // templates also combine plain items
		state.Rendering = assumeRendering(ctx, c, revealed, state.Rendering)
	}

	if templated && sent {
		revealed.TemplateState = "unknown"
	}

	if !templated {
		set = nil
		wasRendered := state.Rendering.ChosenTitle != nil || state.Rendering.Locale != ""
		if plain := c.Users.Get().PlainTemplates; plain != nil && wasRendered {
			set = plain()
		}
	} else if set == nil {
		addNote(revealed, "This process does not have the templates, so it cannot show the message. "+
			"Set TEMPLATES_DIR, or attach the templates to the client.")
		return
	}

	if err := renderAsWorker(ctx, revealed, set, state); err != nil {
		addNote(revealed, "The message cannot be rendered now: "+err.Error()+".")
	}
}

// assumeRendering stands in for a missing record. It does not read the user, because revealing gives no access to users.
// known is nil, or has only the omitted items.
func assumeRendering(ctx context.Context, c *action.Client, revealed *notifyqtype.Revealed, known *store.Rendering) *store.Rendering {
	job := &revealed.Job
	if job.Status == notifyqtype.StatusSent {
		addNote(revealed, "It is unknown whether a template has changed since this message was sent. "+
			"An earlier release sent it, or only a delivery report confirmed it.")
	}

	assumed := &store.Rendering{TimeZone: job.TimeZone, PolicyZone: new("")}
	if job.Digest.Key == store.ChosenDigestKey {
		assumed.ChosenTitle = new("")
	}

	if known != nil {
		assumed.Omitted = known.Omitted
	} else if job.User != "" && job.DigestSize > 0 {
		addNote(revealed, "All items are shown, including any that are omitted from the real message because they were read or retracted.")
	}

	if job.Category == "" {
		return assumed
	}

	const unreadable = "The category's policy could not be read, so an unsubscribe link may be missing."

	p, err := category.ForJob(ctx, c.Store, c.Pool, category.Key(job.Tenant, job.Category))
	if err != nil {
		addNote(revealed, unreadable)
		return assumed
	}
	if p == nil {
		return assumed
	}
	if p.Err != nil { // the stored policy is malformed
		addNote(revealed, unreadable)
	}

	assumed.PolicyZone = &p.TimeZone
	assumed.Essential = p.Essential
	if p.Unsubscribe {
		assumed.LinkBytes = len(shownLink)
	}
	return assumed
}

// renderAsWorker is render, but omits the link that an unsent mail will lose to its cc.
func renderAsWorker(ctx context.Context, r *notifyqtype.Revealed, set core.Templates, state store.RenderState) error {
	before := *r
	if err := renderMessage(ctx, r, set, state); err != nil {
		return err
	}
	if r.Job.Status == notifyqtype.StatusSent || state.Rendering.LinkBytes == 0 || !suppression.HasCC(string(r.Job.Channel), r.Message) {
		return nil
	}

	*r = before
	state.Rendering.LinkBytes = 0
	state.Rendering.HasCC = true
	return renderMessage(ctx, r, set, state)
}

// renderMessage sets r.Message, and compares it with the record. set is nil if the job needs no templates.
func renderMessage(ctx context.Context, r *notifyqtype.Revealed, set core.Templates, state store.RenderState) error {
	record := state.Rendering

	// The link keeps its recorded length, because a long message is shortened to fit.
	var link string
	if record.LinkBytes > 0 {
		padding := max(record.LinkBytes-len(shownLink), 0)
		link = shownLink + strings.Repeat("x", padding)
	}

	payload, err := withoutItems(r, record.Omitted)
	if err != nil {
		return err
	}

	if set != nil {
		payload, err = renderTemplates(ctx, r, set, state, payload, link)
		if err != nil {
			return err
		}
	}
	r.Message = WithShownLink(payload, link)

	differs := record.Checksum != nil && *record.Checksum != Checksum(r.Message)
	if differs && r.TemplateState != "changed" {
		addNote(r, "The sent message differed from this one, for example because of a Prepare hook, a template function or a changed brand.")
	}
	return nil
}

// renderTemplates renders payload with the current templates. It sets r.TemplateState even if that fails.
func renderTemplates(
	ctx context.Context, r *notifyqtype.Revealed,
	set core.Templates,
	state store.RenderState,
	payload []byte,
	link string,
) ([]byte, error) {
	j := &r.Job
	record := state.Rendering

	job := &core.TemplateJob{
		Channel:        string(j.Channel),
		Tenant:         j.Tenant,
		User:           j.User,
		Category:       j.Category,
		TimeZone:       record.TimeZone,
		Link:           link,
		Essential:      record.Essential,
		HasCC:          record.HasCC,
		FirstAttemptAt: action.UTC(cmp.Or(state.FirstAttemptAt, j.ScheduledAt)),
		Payload:        payload,
		IsDigest:       j.DigestSize > 0,
		DigestKey:      j.Digest.Key,
		PolicyZone:     "UTC",
		ChosenTitle:    record.ChosenTitle,
		Locale:         record.Locale,
		KeepsSummary:   record.IsTranslatedSummary(),
		Unread: func() (int, error) {
			if state.Unread == nil {
				addNote(r, "The number of unread items was not recorded, and is shown as 1.")
				return 1, nil
			}
			return *state.Unread, nil
		},
	}
	if record.PolicyZone != nil {
		job.PolicyZone = *record.PolicyZone
	}

	rendered, version, err := set.Display(ctx, job)

	if job.UsedZone && j.User != "" && record.Version == "" {
		zone := cmp.Or(record.TimeZone, job.PolicyZone, "UTC or with their own offset")
		addNote(r, "Times are shown in "+zone+", which may not be the user's time zone.")
	}
	compareVersions(r, record.Version, version)

	return rendered, err
}

// compareVersions sets r.TemplateState if both versions of the templates are known.
func compareVersions(r *notifyqtype.Revealed, recorded, current string) {
	if recorded == "" || current == "" {
		return
	}
	if recorded == current {
		r.TemplateState = "unchanged"
		return
	}

	r.TemplateState = "changed"
	addNote(r, "The template has changed since this message was sent. What is shown uses the current template.")
}

// withoutItems returns the payload without some items of its digest. A digest has copies of its items, so their jobs may be gone.
func withoutItems(r *notifyqtype.Revealed, omitted []uuid.UUID) ([]byte, error) {
	if len(omitted) == 0 {
		return r.Payload, nil
	}

	items, err := digest.Items(r.Payload)
	if err != nil {
		return nil, err
	}

	items = slices.DeleteFunc(items, func(item digest.Item) bool { return slices.Contains(omitted, item.ID) })
	if len(items) == 0 { // the application's hook may have cleared Delivery.Items
		return r.Payload, nil
	}

	addNote(r, fmt.Sprintf("The digest was sent with %d of its %d items. Read or retracted items were omitted.", len(items), r.Job.DigestSize))
	return digest.Rewrite(string(r.Job.Channel), r.Job.Digest.Key, items)
}

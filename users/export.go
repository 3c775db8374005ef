package users

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/postgres/replica"
	"github.com/notifyq/notifyq/internal/server/person"
	"github.com/notifyq/notifyq/internal/store"
)

// Export writes everything that is stored about a user as one JSON object, for example for a request under the GDPR. It has the
// current and past contacts, preferences, timing, blocks, notices, inbox items, and jobs with their payloads, attempts and reports.
// Jobs that name only one of the user's addresses are included, unless another user has or had that address, or the job is
// newer than its removal. Sensitive payloads and the user's secret are never included.
//
// It first records op in the audit log, and requires its Reason. It returns [notifyq.ErrNotFound] for an unknown user. After any
// error, what it has written is not valid JSON. A client from [Client.In] or [Client.InSQL] cannot call it.
//
// Its size has no limit. Over HTTP and in the console, an export may take 15 minutes.
func (c *Client) Export(ctx context.Context, id string, w io.Writer, op notifyq.Operation) error {
	u, err := c.disclose(ctx, "export_user", id, op)
	if err != nil {
		return err
	}

	e := &export{c: c, out: bufio.NewWriter(w), Profile: Profile{User: u}}
	for _, part := range []func(context.Context) error{e.writeUser, e.writeNotices, e.writeJobs} {
		if err := part(replica.OnPrimary(ctx)); err != nil {
			return err
		}
	}

	e.start("]}\n")
	return e.out.Flush()
}

// disclose returns a user with all contacts, once the access is in the audit log.
func (c *Client) disclose(ctx context.Context, action, id string, op notifyq.Operation) (u UserSummary, err error) {
	if err := cmp.Or(checkText("Actor", op.Actor, 255), checkName("Reason", op.Reason, 255)); err != nil {
		return u, err
	}
	if c.joined() {
		return u, invalid("tx", "cannot be used to export a user, because a rollback would remove the audit entry")
	}

	err = c.atomically(ctx, "export user", func(q store.Querier) (err error) {
		u, err = c.readSummary(ctx, q, id, true)
		if err != nil {
			return err
		}
		return c.core.Store.AuditUser(ctx, q, action, c.tenant, *person.Ref(&u), store.By(op))
	})
	return u, err
}

// An export is written element by element, because payloads can take many megabytes each.
type export struct {
	Profile
	c         *Client
	out       *bufio.Writer // which keeps its first error
	separator string
	contacts  []Contact // that no other user has had
}

func (e *export) start(text string) {
	_, _ = e.out.WriteString(text)
	e.separator = "\n"
}

func (e *export) add(element json.Marshaler) error {
	text, err := json.Marshal(element)
	if err == nil {
		_, _ = e.out.WriteString(e.separator)
		_, err = e.out.Write(text)
	}

	e.separator = ",\n"
	return err
}

func (e *export) writeUser(ctx context.Context) error {
	c := e.c
	ref := *person.Ref(&e.User)
	stored := []Choice{}
	shared := []string{}
	var timing chosenTiming

	err := c.read(ctx, "export user", func(q store.Querier) (err error) {
		timing, err = c.loadTiming(ctx, q, ref)
		if err != nil {
			return err
		}

		chosen, err := c.loadChoices(ctx, q, ref)
		for _, ch := range chosen[ref] {
			if !ch.reset {
				stored = append(stored, ch.shown())
			}
		}

		return cmp.Or(err, c.readConsent(ctx, q, &e.Profile))
	})
	if err != nil {
		return err
	}

	for _, k := range e.User.Contacts {
		e.Blocks = slices.DeleteFunc(e.Blocks, func(b Block) bool {
			return b.Channel == k.Channel && b.Address == k.Address && removedBefore(&k, b.CreatedAt)
		})

		owners, err := c.List(ctx, ListParams{Search: k.Address, Limit: 2})
		switch {
		case err != nil:
			return err
		case slices.ContainsFunc(owners.Items, func(o UserSummary) bool { return o.ID != e.User.ID }):
			shared = append(shared, k.Address)
		default:
			e.contacts = append(e.contacts, k)
		}
	}

	head, err := json.Marshal(struct {
		User        UserSummary `json:"user"`
		Preferences []Choice    `json:"preferences"`
		Choices     []Choice    `json:"choices"`
		Timing      Timing      `json:"timing"`
		Blocks      []Block     `json:"blocks"`
		Shared      []string    `json:"sharedAddresses"`
	}{e.User, e.Preferences, stored, timing.stored(), e.Blocks, shared})

	e.start(strings.TrimSuffix(string(head), "}"))
	return err
}

// An item's data is stored as a string.
const exportNoticesSQL = `
select n.id, json_build_object('idempotencyKey', split_part(n.key, chr(10), 1), 'category', n.category,
           'group', nullif(n.group_name, ''), 'at', n.created_at,
           'retractedAt', n.retracted_at, 'skipped', (select json_object_agg(c.key, c.value) from jsonb_each_text(n.channels) c where c.value <> ''),
           'item', (select json_build_object('title', i -> 'title', 'body', i -> 'body', 'url', i -> 'url', 'data', (i ->> 'data')::json,
                               'state', ` + itemStateSQL + `)
                      from coalesce(n.content, n.scheduled_content) i where i is not null), 'readAt', n.read_at,
           'expiresAt', n.expires_at)::text` + recentNoticesSQL

func (e *export) writeNotices(ctx context.Context) error {
	const batch = 500
	e.start(`,"notices":[`)

	for id := uuid.Max; ; {
		var page []json.RawMessage // a slow reader must not keep a statement open
		err := e.c.read(ctx, "export user", func(q store.Querier) error {
			var text string
			return e.c.query(ctx, q, exportNoticesSQL, []any{*person.Ref(&e.User), id, batch}, []any{&id, &text}, func() error {
				page = append(page, json.RawMessage(text))
				return nil
			})
		})

		for i := 0; i < len(page) && err == nil; i++ {
			err = e.add(page[i])
		}
		if err != nil {
			return err
		}
		if len(page) < batch {
			return nil
		}
	}
}

func (e *export) writeJobs(ctx context.Context) error {
	e.start(`],"jobs":[`)
	err := e.writeMatches(ctx, notifyq.ListParams{User: e.User.ID}, func(*notifyq.Job) bool { return true })
	written := map[uuid.UUID]bool{}
	for i := 0; i < len(e.contacts) && err == nil; i++ {
		err = e.writeJobsTo(ctx, &e.contacts[i], written)
	}
	return err
}

// removedBefore reports whether the contact may have had a new owner at that time.
func removedBefore(k *Contact, at time.Time) bool {
	return !k.RemovedAt.IsZero() && k.RemovedAt.Before(at)
}

// writeJobsTo writes a contact's jobs that name no user. A search also matches keys, and other people's IDs on other channels.
func (e *export) writeJobsTo(ctx context.Context, k *Contact, written map[uuid.UUID]bool) error {
	search, canonical := notifyq.ListParams{Search: k.Address}, e.c.core.Canonical(string(k.Channel), k.Address)
	base, _, _ := strings.Cut(string(k.Channel), ".")
	anyChannel := address.Mailbox(canonical) != "" || strings.HasPrefix(k.Address, "+")
	numbers := map[string]bool{} // a national number can match several countries
	if base == "SMS" && address.IsNational(k.Address) {
		err := e.writeMatches(ctx, search, func(j *notifyq.Job) bool {
			if address.Same(j.Recipient, k.Address) && !address.IsNational(j.Recipient) {
				numbers[address.Number(j.Recipient)] = true
			}
			return false
		})
		if err != nil {
			return err
		}
	}

	return e.writeMatches(ctx, search, func(j *notifyq.Job) bool {
		onChannel := covers(notifyq.Channel(base), j.Channel)
		same := ((onChannel || anyChannel) && e.c.core.Canonical(string(j.Channel), j.Recipient) == canonical) ||
			(onChannel && base == "SMS" && len(numbers) < 2 && address.Same(j.Recipient, k.Address))
		if !same || j.User != "" || written[j.ID] || removedBefore(k, j.CreatedAt) {
			return false
		}

		written[j.ID] = true
		return true
	})
}

func (e *export) writeMatches(ctx context.Context, p notifyq.ListParams, keep func(*notifyq.Job) bool) error {
	for p.Limit = 500; ; {
		page, err := e.c.queue.List(ctx, p)
		for i := 0; i < len(page.Jobs) && err == nil; i++ {
			if keep(&page.Jobs[i]) {
				err = e.writeJob(ctx, notifyq.ArchivedJob{Job: page.Jobs[i]})
			}
		}

		// Without a match, a search goes on to scan provider IDs.
		p.Cursor = page.Next
		if err != nil {
			return err
		}
		if p.Cursor == "" || (p.Search != "" && len(page.Jobs) == 0) {
			return nil
		}
	}
}

func (e *export) writeJob(ctx context.Context, j notifyq.ArchivedJob) error {
	err := e.c.atomically(ctx, "export user", func(q store.Querier) error {
		found, err := e.c.core.Store.JobWithPayload(ctx, q, j.Job.ID)
		if len(found) > 0 {
			j.Payload = found[0].Payload
		}
		return err
	})
	if err == nil {
		j.Attempts, err = e.c.queue.Attempts(ctx, j.Job.ID)
	}
	if err == nil {
		j.Reports, err = e.c.queue.Reports(ctx, j.Job.ID)
	}

	switch {
	case errors.Is(err, notifyq.ErrNotFound): // retention has just deleted it
		return nil
	case err != nil:
		return err
	}

	return e.add(j)
}

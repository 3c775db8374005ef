package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// Need: mention 50 watchers by email, on Slack and on all their devices.
// The jobs are stored with the issue, all or none.

var mentions = users.Declaration{
	Title:  "Mentions",
	Policy: optional,
	Via: []users.Via{
		{Channel: users.Inbox},
		{Channel: slack},
		{Channel: push},
		emailIfUnread,
	},
}

func (t *tracker) mention(ctx context.Context, tx pgx.Tx, i issue, watchers []string) error {
	_, err := t.people.In(tx).Notify(ctx, users.Notice{
		Key:      fmt.Sprint("issue-", i.ID),
		Category: "mention",
		To:       watchers,
		Data:     toJSON(i),
	})
	return err
}

func (t *tracker) addDevice(ctx context.Context, id, token string) error {
	return t.people.AddDevice(ctx, id, users.Device{Channel: push, Token: token})
}

// Need: change an address while jobs wait.
// Waiting jobs and digests go to the new address, and old unsubscribe links keep working.

func (t *tracker) syncUser(ctx context.Context, tx pgx.Tx, a account) error {
	return t.people.In(tx).Put(ctx, users.User{
		ID:        a.ID,
		Name:      a.Name,
		TimeZone:  a.Zone,
		Addresses: map[notifyq.Channel]string{email: a.Email, slack: a.Slack},
	})
}

// Need: preferences.
// The page and one-click unsubscribe change the same record. An essential category cannot be turned off.

func (t *tracker) openPreferences(w http.ResponseWriter, r *http.Request) error {
	link, err := t.people.PreferencesURL(r.Context(), signedIn)
	if err != nil {
		return err
	}

	http.Redirect(w, r, link, http.StatusSeeOther)
	return nil
}

var (
	optional  = &notifyq.Policy{Unsubscribe: true}
	essential = &notifyq.Policy{Essential: true}
)

// Need: a bell with an unread count, and email only if unread.
// With this token, web/bell.js reads the inbox and its stream from users.Client.Handler.

var emailIfUnread = users.Via{Channel: email, Delay: wait, UnlessRead: true}

func (t *tracker) bellToken(w http.ResponseWriter, r *http.Request) error {
	token, err := t.people.Token(r.Context(), signedIn, time.Hour)
	if err != nil {
		return err
	}

	fmt.Fprint(w, token)
	return nil
}

// Need: delete a user.
// This covers their jobs, inbox, devices and past addresses.

func (t *tracker) eraseUser(ctx context.Context, id string) error {
	erased, err := t.people.Erase(ctx, id, notifyq.Operation{Actor: "tracker", Reason: "account deleted"})
	if err != nil {
		return err
	}

	if erased.InFlight > 0 {
		return errors.New("a message is being sent; try again in a moment")
	}
	return nil
}

// Need: a daily summary at 08:00 in each user's time zone.
// Call it the day before. It is safe to repeat, even after a change of address or zone.

var summaries = users.Declaration{Title: "Daily summary", Policy: optional, Via: []users.Via{{Channel: email}}}

func (t *tracker) scheduleSummary(ctx context.Context, day time.Time, everyone []string) error {
	eight := time.Date(day.Year(), day.Month(), day.Day(), 8, 0, 0, 0, time.UTC)
	for page := range slices.Chunk(everyone, 1000) {
		_, err := t.people.Notify(ctx, users.Notice{
			Key:      "summary-" + eight.Format(time.DateOnly),
			Category: "summary",
			To:       page,
			SendAt:   eight,
			Local:    true,
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// Need: templates, digests and an HTML invoice.
// templates/comment lists a digest's items. The invoice's template does not, so each invoice keeps its own HTML.

var comments = users.Declaration{Title: "Comments", Policy: optional, Via: []users.Via{{Channel: email, Digest: wait}}}

var invoices = users.Declaration{Title: "Invoices", Policy: essential, Via: []users.Via{{Channel: email, Digest: wait}}}

func (t *tracker) announceComment(ctx context.Context, tx pgx.Tx, c comment, watchers []string) error {
	_, err := t.people.In(tx).Notify(ctx, users.Notice{
		Key:       fmt.Sprint("comment-", c.ID),
		Category:  "comment",
		To:        watchers,
		Data:      toJSON(c),
		DigestKey: fmt.Sprint(c.Issue),
	})
	return err
}

func (t *tracker) sendInvoice(ctx context.Context, id string, i invoice) error {
	_, err := t.people.Notify(ctx, users.Notice{
		Key:      "invoice-" + i.Number,
		Category: "invoice",
		To:       []string{id},
		Data:     toJSON(i),
	})
	return err
}

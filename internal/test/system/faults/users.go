//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing/fstest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// With config.Features, notices go to stored users, who get one each. Every other user changes their address while the email
// waits. The library worker has no hooks, so it must leave these jobs to the binaries.
const (
	jobsPerNotice, usersPerNotice = 300, 10

	noticeCategory = "mention"
	noticeDelay    = 4 * time.Second
	// movedPrefix turns a user's first address into their new one.
	movedPrefix = "moved."
	// changeApplies is how long after a change a call to the old address may still start.
	changeApplies = 2 * time.Second
)

// A member is the caller's record of one user. The times are zero if the address does not change.
type member struct{ changing, changed time.Time }

func userID(i int) string       { return fmt.Sprintf("u%d", i) }
func firstAddress(i int) string { return userID(i) + "@users.test" }

func (s *system) templatesDir() string { return filepath.Join(s.folder, "templates") }

func (s *system) userSettings() []string {
	if !s.cfg.Features {
		return nil
	}
	return []string{"USERS=true", "TEMPLATES_DIR=" + s.templatesDir()}
}

func (s *system) writeTemplates() error {
	return os.CopyFS(s.templatesDir(), fstest.MapFS{
		noticeCategory + "/email.tmpl": {Data: []byte(`{{define "subject"}}For {{.User.ID}}{{end}}{{define "text"}}Notice {{.Data.n}}{{end}}`)},
		noticeCategory + "/inbox.tmpl": {Data: []byte(`{{define "title"}}Notice {{.Data.n}}{{end}}`)},
	})
}

// addUsers bypasses the proxies, because a delayed request could undo a later change of address.
func (s *system) addUsers(ctx context.Context) error {
	people, err := users.New(s.server.admin, s.tenancy.client, users.Config{})
	if err != nil {
		return err
	}

	s.members = make([]member, s.cfg.Jobs/jobsPerNotice*usersPerNotice)
	all := make([]users.User, len(s.members))
	for i := range all {
		all[i] = users.User{ID: userID(i), Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: firstAddress(i)}}
	}

	for page := range slices.Chunk(all, 1000) {
		err = errors.Join(err, people.Put(ctx, page...))
	}

	via := []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail, Delay: noticeDelay}}
	return errors.Join(err, people.SetCategory(ctx, noticeCategory, users.Category{Via: via}))
}

// sendNotices repeats each request until the API has answered it.
func (s *system) sendNotices(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.For+s.cfg.Settle)
	defer cancel()

	c := bookingCallers{callers: s.callers}
	began := time.Now()
	notices := len(s.members) / usersPerNotice

	post := func(path, body string) {
		c.retry(ctx, "POST "+path, func(ctx context.Context) error {
			_, err := c.post(ctx, path, body)
			return err
		})
	}

	var all sync.WaitGroup
	for n := range notices {
		pause(ctx, time.Until(began.Add(s.cfg.For*time.Duration(n)/time.Duration(notices))))
		all.Go(func() {
			var to, changes []string
			first := n * usersPerNotice
			end := (n + 1) * usersPerNotice
			for i := first; i < end; i++ {
				to = append(to, `"`+userID(i)+`"`)
				if i%2 == 0 {
					changes = append(changes, fmt.Sprintf(`{"id":%q,"addresses":{"EMAIL":%q}}`, userID(i), movedPrefix+firstAddress(i)))
				}
			}

			post("/notices", fmt.Sprintf(`{"idempotencyKey":"notice-%d","category":%q,"to":[%s],"data":{"n":%[1]d}}`,
				n, noticeCategory, strings.Join(to, ",")))
			changing := time.Now()
			post("/users/batch", `{"users":[`+strings.Join(changes, ",")+`]}`)

			for i := first; i < end; i += 2 {
				s.members[i] = member{changing, time.Now()}
			}
		})
	}

	all.Wait()
}

// userLedger checks the notices. The general ledger has already checked each job's calls and events.
type userLedger struct {
	*system
	*report
	jobs     map[uuid.UUID]entry
	attempts attempts
}

func (l userLedger) check(ctx context.Context) error {
	rows, err := l.server.admin.Query(ctx, `
		select substr(u.id, 2)::int, array(select n.id from notifyq.notifications n where n.user_id = u.id),
		       array(select n.content ->> 'title' from notifyq.user_notices n where n.tenant = u.tenant and n.ref = u.ref)
		  from notifyq.users u`)
	if err != nil {
		return err
	}

	var i int
	var ids []uuid.UUID
	var items []string
	found, err := pgx.ForEachRow(rows, []any{&i, &ids, &items}, func() error {
		text := fmt.Sprintf("Notice %d", i/usersPerNotice)
		if len(ids) != 1 || !slices.Equal(items, []string{text}) {
			l.violate("notices", "user %s has the jobs %v and the inbox items %q", userID(i), ids, items)
		} else {
			l.checkMail(i, l.jobs[ids[0]], text)
		}
		return nil
	})
	if err == nil && found.RowsAffected() != int64(len(l.members)) {
		l.violate("lost", "%d of %d users are stored", found.RowsAffected(), len(l.members))
	}

	return err
}

func (l userLedger) checkMail(i int, e entry, text string) {
	m := l.members[i]
	calls := l.gateway.calls[e.ID]
	payload := fmt.Appendf(nil, `{"subject":"For %s","text":%q}`, userID(i), text)
	if len(calls) > 0 && l.gateway.subjects[e.ID].content != contentOf(firstAddress(i), string(notifyq.ChannelEmail), payload) {
		l.violate("content", "job %s of user %s reached the provider with another address or text", e.ID, userID(i))
	}

	for n, c := range calls {
		switch {
		case c.moved && (m.changing.IsZero() || c.time().Before(m.changing)):
			l.violate("address", "job %s went to an address that user %s did not have", e.ID, userID(i))
		case c.moved && slices.ContainsFunc(calls[:n], func(c call) bool { return !c.moved && c.ending.taken() }):
			l.violate("address", "job %s moved after the provider had accepted it", e.ID)
		case !c.moved && !m.changed.IsZero() && c.time().Sub(m.changed) > changeApplies+arrivalSlack && !l.wasHeldUp(c):
			l.violate("address", "job %s went to the old address %v after the change", e.ID, c.time().Sub(m.changed))
		}
	}

	mayHaveBeenSent := func(a attempt) bool { return a.Class != "permanent" }
	switch {
	case e.Status == statusSent && len(calls) > 0 && calls[len(calls)-1].moved:
		l.count("users", "emails sent to a new address", 1)
	case e.Status == statusSent:
		l.count("users", "emails sent to the first address", 1)
	case e.Status != statusCancelled:
		l.count("users", "emails that the provider did not accept", 1)
	case e.Reason == notifyq.ReasonUnreachable && !m.changed.IsZero() && slices.ContainsFunc(l.attempts[e.ID], mayHaveBeenSent):
		l.count("users", "emails that could not move after an unknown outcome", 1)
	default:
		l.violate("lost", "job %s of user %s was cancelled as %q without a cause", e.ID, userID(i), e.Reason)
	}
}

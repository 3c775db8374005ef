package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

const (
	slowestInbox   = "slowest page ms"
	slowestArrival = "ms until the last stream has the item"
)

func inboxes(o options) measurement {
	return measurement{
		name:   "inbox",
		what:   "pages and 5,000 open streams among 5,000,000 inbox items",
		figure: slowestInbox,
		least:  true,
		table:  true,
		atMost: 1,
		contenders: []contender{{"notifyq", task{
			Do:      "notifyq inbox",
			Jobs:    o.n(5_000_000, 2000),
			Clients: o.n(5000, 5),
		}}},
		targets: []target{{figure: slowestInbox, atMost: 20}, {figure: slowestArrival, atMost: 2000}},
	}
}

// itemsSQL gives u0 a tenth of the $1 items, and spreads the others over $2 users in the order of time. One in twenty is
// unread, and one in a thousand is archived.
const itemsSQL = `
insert into notifyq.user_notices (ref, id, created_at, due_at, state, tenant, key, category, fingerprint, content)
select u.ref, (lpad(to_hex(i), 12, '0') || '7' || right(md5(i::text), 19))::uuid, now(), now(),
       case when hashint4(i) % 1000 = 0 then 3 when hashint4(i) % 20 = 0 then 0 else 2 end, '', i, 'news', '',
       '{"title":"Ben mentioned you in Login fails","body":"Can you take a look?","url":"https://example.test/issues/7"}'
  from generate_series(1, $1::integer) i
  join notifyq.users u on u.id = 'u' || case when i % 10 = 0 then 0 else i / 10 % $2::integer end`

func measureInbox(ctx context.Context, t task) (figures, error) {
	a, err := openAudience(ctx, t, 10*t.Clients, users.Inbox, notifyq.ClientConfig{})
	if err != nil {
		return nil, err
	}
	defer a.pool.Close()

	if _, err := a.pool.Exec(ctx, itemsSQL, t.Jobs, len(a.ids)); err != nil {
		return nil, err
	}

	m, err := settle(ctx, a.pool, t, "")
	if err != nil {
		return nil, err
	}

	startProfile()
	defer stopProfile()

	var pages []time.Duration
	for i := range 301 {
		id := a.ids[i%2*i%len(a.ids)] // every other page is u0's
		began := time.Now()
		if _, err := a.people.Inbox(ctx, id, users.InboxParams{Unread: i%3 == 1, Archived: i%3 == 2}); err != nil {
			return nil, err
		}
		pages = append(pages, time.Since(began))
	}

	first := pages[0] // it also opens a connection and plans the statements
	pages = pages[1:]
	slices.Sort(pages)

	out := figures{
		"first page ms":  milliseconds(first),
		"median page ms": percentile(pages, 0.5),
		slowestInbox:     percentile(pages, 1),
	}

	return out, errors.Join(a.measureStreams(ctx, m, a.ids[1:1+t.Clients], out), a.expect(ctx, "user_notices", t.Jobs+t.Clients))
}

// measureStreams opens a stream for each user, leaves them idle for a while, and then notifies all the users in one transaction.
func (a *audience) measureStreams(ctx context.Context, m *meter, ids []string, out figures) error {
	server := httptest.NewServer(a.people.Handler())
	defer server.Close()

	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()

	streams := make([]*bufio.Scanner, len(ids))
	for i, id := range ids {
		token, err := a.people.Token(ctx, id, 0)
		if err != nil {
			return err
		}

		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, server.URL+"/me/stream", http.NoBody)
		req.Header.Set("Authorization", "Bearer "+token)

		resp, err := server.Client().Do(req) //nolint:bodyclose // cancel closes it
		if err != nil {
			return err
		}

		streams[i] = bufio.NewScanner(resp.Body)
	}

	if err := nextEvents(streams); err != nil {
		return err
	}

	m.start(ctx)
	time.Sleep(time.Duration(len(ids)) * time.Millisecond)
	cpu := cpuTime() - m.cpu
	for pid, used := range m.backends(ctx) {
		cpu += used - m.server[pid]
	}

	out["CPU % of idle streams"] = 100 * cpu.Seconds() / time.Since(m.began).Seconds()
	err := pgx.BeginFunc(ctx, a.pool, func(tx pgx.Tx) error { return notify(ctx, a.people.In(tx), news("live", task{}), ids) })
	if err != nil {
		return err
	}

	committed := time.Now()
	err = nextEvents(streams)
	out[slowestArrival] = milliseconds(time.Since(committed))
	return err
}

// nextEvents waits until each stream has had one more event.
func nextEvents(streams []*bufio.Scanner) error {
	var g errgroup.Group
	for _, lines := range streams {
		g.Go(func() error {
			for lines.Scan() {
				if strings.HasPrefix(lines.Text(), "data:") {
					return nil
				}
			}
			return fmt.Errorf("a stream ended: %w", lines.Err())
		})
	}

	return g.Wait()
}

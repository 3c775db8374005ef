package e2e_test

import (
	"bytes"
	"fmt"
	"maps"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/fstest"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// signUpsScript rolls back a third of its sign-ups, and writes a fifth of its requests twice. It prints the users that it has committed.
const signUpsScript = `
import pg from 'pg';

const [schema, prefix, count] = process.argv.slice(2);
let next = 0;

async function write() {
  const db = new pg.Client(process.env.SHOP_DATABASE_URL);
  await db.connect();
  for (let n; (n = next++) < count; ) {
    const id = prefix + n;
    const request = {idempotencyKey: 'welcome', category: 'welcome', to: [id], newUsers: [{id, addresses: {EMAIL: id + '@example.test'}}]};

    await db.query('begin');
    for (let i = n % 5 === 0 ? 2 : 1; i > 0; i--) {
      const {rows: [result]} = await db.query('select * from ' + schema + '.notify_json($1)', [request]);
      if (result.error) throw new Error(result.detail);
    }
    await db.query('select ' + schema + '.wake()');

    const commit = n % 3 !== 0;
    await db.query(commit ? 'commit' : 'rollback');
    if (commit) console.log(id);
  }
  await db.end();
}

await Promise.all([write(), write(), write(), write()]);
`

// Node signs users up through PgBouncer, while workers are killed in the middle of a backlog. The latest release's worker takes
// over from them. Each committed sign-up must get one inbox item and one delivery key, and the others nothing.
func TestSystemNoticeLedger(t *testing.T) {
	begin(t)
	l := newNoticeLedger(t)
	size := level.Size(150, 1500)

	for round := range level.Size(2, 8) {
		require.NoError(t, l.signUp(fmt.Sprintf("backlog%d-", round), size))
		backlog := l.column("select id::text from " + l.table("notice_requests"))
		require.GreaterOrEqual(t, len(backlog), size/2)

		var writer errgroup.Group
		writer.Go(func() error { return l.signUp(fmt.Sprintf("live%d-", round), size/3) })

		victims := []*process{l.launch("notifyq-worker"), l.launch("notifyq-worker")}
		for i, victim := range victims {
			until(t, "a part of the backlog is applied", func() bool {
				left := l.column("select id::text from "+l.table("notice_requests")+" where id::text = any($1)", backlog)
				return len(left) <= len(backlog)*(3-i)/4
			})
			victim.kill()
		}
		require.NoError(t, writer.Wait())
	}

	require.NoError(t, l.signUp("released-", size/3))
	released := l.released("notifyq-worker")
	until(t, "the release's worker has sent a mail", func() bool { return released.logged("job.sent", "") > 0 })
	l.worker()
	l.awaitNoRows("notice_requests", "outcome is null")
	l.awaitNoRows("notification_queue", "true")

	slices.Sort(l.committed)
	require.Empty(t, l.column("select last_error from "+l.table("notice_requests")))
	require.Equal(t, l.committed, l.column("select id from "+l.table("users")))

	items := l.table("user_notices") + " n left join " + l.table("users") + " u on u.ref = n.ref where n.content is not null"
	require.Equal(t, l.committed, l.column("select coalesce(u.id, '') from "+items))

	l.mu.Lock()
	defer l.mu.Unlock()
	require.Equal(t, l.committed, slices.Sorted(maps.Keys(l.keys)))
	for user, keys := range l.keys {
		require.Len(t, slices.Compact(keys), 1, "the delivery keys of %s", user)
	}
	l.db.CheckInvariants(t)
}

// noticeLedger records the sign-ups that Node has committed, and the mail that has arrived.
type noticeLedger struct {
	*rolling
	node      func(args ...string) (string, error)
	committed []string

	mu   sync.Mutex
	keys map[string][]string // the Message-IDs by user
}

func newNoticeLedger(t *testing.T) *noticeLedger {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"welcome/email.tmpl": {Data: []byte(`{{define "subject"}}Welcome{{end}}{{define "text"}}Hello{{end}}`)},
		"welcome/inbox.tmpl": {Data: []byte(`{{define "title"}}Welcome{{end}}`)},
		"categories.json":    {Data: []byte(`{"welcome": {"via": [{"channel": "INBOX"}, {"channel": "EMAIL"}], "policy": {}}}`)},
	}))

	l := &noticeLedger{keys: map[string][]string{}}
	mailbox := newMailbox(t, func(string) string { return "" }, func(raw []byte) {
		message, err := mail.ReadMessage(bytes.NewReader(raw))
		if err != nil {
			t.Error(err)
			return
		}

		l.mu.Lock()
		defer l.mu.Unlock()
		user, _, _ := strings.Cut(strings.TrimPrefix(message.Header.Get("To"), "<"), "@")
		l.keys[user] = append(l.keys[user], message.Header.Get("Message-ID"))
	})

	l.rolling = newRolling(t, append(mailbox,
		"USERS=true", "CHANNELS=EMAIL", "PUBLIC_URL=https://notify.example", "TEMPLATES_DIR="+dir,
		"CATEGORIES_FILE="+filepath.Join(dir, "categories.json"), "WORKER_CONCURRENCY=3", "WORKER_BATCH_SIZE=10")...)
	l.migrate()

	l.node = nodeScript(t, signUpsScript, dbtest.StartPooler(t, l.db.URL, 2).URL())
	return l
}

func (l *noticeLedger) signUp(prefix string, count int) error {
	out, err := l.node(l.db.Schema, prefix, strconv.Itoa(count))
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}

	l.committed = append(l.committed, strings.Fields(out)...)
	return nil
}

// column returns a query's values in order.
func (l *noticeLedger) column(query string, args ...any) []string {
	l.t.Helper()
	rows, _ := l.db.Pool.Query(l.t.Context(), query, args...)
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(l.t, err)

	slices.Sort(values)
	return values
}

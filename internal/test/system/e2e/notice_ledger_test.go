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

// signUpsScript rolls back a third of its sign-ups, and writes a fifth of its requests twice. It prints each mail that must arrive.
//
// Some sign-ups come with a login code. Others are followed by a newsletter, in one of four ways. Half of those have opted out of it.
const signUpsScript = `
import pg from 'pg';

const [schema, api, key, prefix, count] = process.argv.slice(2);
let next = 0;

async function call(db, name, request) {
  const {rows: [result]} = await db.query('select * from ' + schema + '.' + name + '($1)', [request]);
  if (result.error) throw new Error(result.detail);
}

async function http(method, path, body) {
  const headers = {'Authorization': 'Bearer ' + key, 'Content-Type': 'application/json'};
  const response = await fetch(api + path, {method, headers, body: JSON.stringify(body)});
  const text = await response.text();
  if (!response.ok) throw new Error(path + ': ' + text);
}

// The high priority lets a request overtake the sign-up.
const newsletterWays = [
  (db, user, notice) => http('POST', '/notices', notice),
  (db, user, notice) => http('PUT', '/users/' + user.id, {addresses: user.addresses}).then(() => http('POST', '/notices', notice)),
  (db, user, notice) => call(db, 'notify_json', {...notice, priority: 'HIGH'}),
  (db, user, notice) => call(db, 'notify_json', {...notice, priority: 'HIGH', newUsers: [user]}),
];

async function signUp(db, n) {
  const id = prefix + n;
  const user = {id, addresses: {EMAIL: id + '@example.test'}};
  const hasCode = n % 4 === 1;
  const hasNewsletter = n % 4 === 0;
  const optsOut = hasNewsletter && n % 32 < 16;
  const preferences = optsOut ? [{category: 'newsletter', channel: 'EMAIL', enabled: false}] : [];

  await db.query('begin');
  for (let i = n % 5 === 0 ? 2 : 1; i > 0; i--) {
    await call(db, 'notify_json', {idempotencyKey: 'welcome', category: 'welcome', to: [id], newUsers: [{...user, preferences}]});
  }
  if (hasCode) {
    await call(db, 'schedule_json', {
      idempotencyKey: 'code-' + id, user: id, channel: 'EMAIL', recipient: user.addresses.EMAIL,
      priority: 'HIGH', sensitive: true, payload: {subject: 'Code', text: '123456'},
    });
  }
  await db.query('select ' + schema + '.wake()');

  if (n % 3 === 0) return db.query('rollback');
  await db.query('commit');
  console.log(id + ' Welcome');
  if (hasCode) console.log(id + ' Code');
  if (!hasNewsletter) return;

  await newsletterWays[n / 4 % 4](db, user, {idempotencyKey: 'newsletter', category: 'newsletter', to: [id]});
  if (!optsOut) console.log(id + ' Newsletter');
}

async function write() {
  const db = new pg.Client(process.env.SHOP_DATABASE_URL);
  await db.connect();
  for (let n; (n = next++) < count; ) await signUp(db, n);
  await db.end();
}

await Promise.all([write(), write(), write(), write()]);
`

// Node signs users up through PgBouncer, while workers are killed in the middle of a backlog. The latest release's worker takes
// over from them. Each committed sign-up must get one inbox item, and one delivery key for each of its mails. Nothing else may arrive.
func TestSystemNoticeLedger(t *testing.T) {
	begin(t)
	l := newNoticeLedger(t)
	size := level.Size(120, 1500)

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

	committed := l.usersWith("Welcome")
	require.Empty(t, l.column("select last_error from "+l.table("notice_requests")))
	require.Equal(t, committed, l.column("select id from "+l.table("users")))

	items := l.table("user_notices") + " n left join " + l.table("users") + " u on u.ref = n.ref where n.content is not null"
	require.Equal(t, committed, l.column("select coalesce(u.id, '') from "+items))

	l.mu.Lock()
	defer l.mu.Unlock()
	require.Equal(t, slices.Sorted(slices.Values(l.wanted)), slices.Sorted(maps.Keys(l.keys)))
	for name, keys := range l.keys {
		require.Len(t, slices.Compact(keys), 1, "the delivery keys of %s", name)
	}
	l.db.CheckInvariants(t)

	optOuts := l.column("select ref::text from " + l.table("user_preferences") + " where not enabled")
	require.NotEmpty(t, optOuts)
	t.Logf("%d sign-ups, %d codes, %d newsletters, %d opt-outs",
		len(committed), len(l.usersWith("Code")), len(l.usersWith("Newsletter")), len(optOuts))
}

const ledgerKey = "ledger-0123456789abcdef"

// noticeLedger records the mail that Node has committed, and the mail that has arrived. A mail's name is "user subject".
type noticeLedger struct {
	*rolling
	node   func(args ...string) (string, error)
	wanted []string

	mu   sync.Mutex
	keys map[string][]string // the Message-IDs by name
}

func newNoticeLedger(t *testing.T) *noticeLedger {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"welcome/email.tmpl": {Data: []byte(`{{define "subject"}}Welcome{{end}}{{define "text"}}Hello{{end}}`)},
		"welcome/inbox.tmpl": {Data: []byte(`{{define "title"}}Welcome{{end}}`)},

		"newsletter/email.tmpl": {Data: []byte(`{{define "subject"}}Newsletter{{end}}{{define "text"}}Hello{{end}}`)},

		"categories.json": {Data: []byte(`{
			"welcome": {"via": [{"channel": "INBOX"}, {"channel": "EMAIL"}], "policy": {}},
			"newsletter": {"via": [{"channel": "EMAIL"}], "policy": {}}}`)},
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
		name := user + " " + message.Header.Get("Subject")
		l.keys[name] = append(l.keys[name], message.Header.Get("Message-ID"))
	})

	l.rolling = newRolling(t, append(mailbox,
		"USERS=true", "CHANNELS=EMAIL", "PUBLIC_URL=https://notify.example", "TEMPLATES_DIR="+dir,
		"API_KEYS="+apiKeys+","+ledgerKey+":*:schedule+users",
		"CATEGORIES_FILE="+filepath.Join(dir, "categories.json"), "WORKER_CONCURRENCY=3", "WORKER_BATCH_SIZE=10")...)
	l.migrate()

	l.node = nodeScript(t, signUpsScript, dbtest.StartPooler(t, l.db.URL, 2).URL())
	return l
}

func (l *noticeLedger) signUp(prefix string, count int) error {
	out, err := l.node(l.db.Schema, l.api.base(), ledgerKey, prefix, strconv.Itoa(count))
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}

	l.wanted = append(l.wanted, strings.Split(strings.TrimSpace(out), "\n")...)
	return nil
}

// usersWith returns the users who must get a mail with the subject, in order.
func (l *noticeLedger) usersWith(subject string) (ids []string) {
	for _, name := range l.wanted {
		if id, found := strings.CutSuffix(name, " "+subject); found {
			ids = append(ids, id)
		}
	}

	slices.Sort(ids)
	return ids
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

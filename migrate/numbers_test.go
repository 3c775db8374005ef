package migrate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// hugeArrays returns JSON arrays whose text exceeds PostgreSQL's limit of 1 GB, so a statement that expands one fails.
func hugeArrays() map[string]string {
	array := func(number string, n int) string { return "[" + strings.Repeat(number+",", n) + "0]" }
	return map[string]string{
		"large":    array("1e131071", 8200),
		"negative": array("-1e131071", 8200),
		"small":    array("1e-16383", 66000),
		"zero":     array("0e-16383", 66000),
	}
}

func headersOf(number string, n int) string {
	members := make([]string, n)
	for i := range members {
		members[i] = fmt.Sprintf(`"h%d":%s`, i, number)
	}
	return "{" + strings.Join(members, ",") + "}"
}

func TestPublishRefusesLongNumbersWithoutExpandingThem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	const tooLong = "headers: must have at most 8192 bytes of names and values in total"

	for _, test := range []struct{ headers, want string }{
		{headersOf("1e131071", 300), "headers: must have at most 32 entries"},
		{headersOf("1e131071", 32), tooLong},
		{headersOf("-1e131071", 32), tooLong},
		{headersOf("1e-16383", 32), tooLong},
		{headersOf("0e-16383", 32), tooLong},
		{headersOf("1e8000", 32), tooLong},
		{`{"traceparent":1e131071,"z":1}`, tooLong},
		{`{"a":1e8191}`, tooLong},
		{`{"a":{"b":` + hugeArrays()["large"] + `}}`, "headers: must be a JSON object whose values are strings, numbers, Booleans or null"},
	} {
		// With these settings, the call fails if its intermediate rows exceed 64 kB.
		err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(t.Context(), "set local work_mem = '64kB'; set local temp_file_limit = 0")
			require.NoError(t, err)

			_, err = tx.Exec(t.Context(), "select "+db.Schema+".publish('t', 'b', headers => $1::text::jsonb)", test.headers)
			return err
		})

		var refusal *pgconn.PgError
		require.ErrorAs(t, err, &refusal)
		require.Equal(t, test.want, refusal.Message, "%.40s", test.headers)
		require.Equal(t, "22023", refusal.Code)
	}
}

func TestPublishStoresNumbersUpToTheLimit(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	const trace = `"traceparent":"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"`

	for headers, want := range map[string]string{
		`{"a":1e8190}`:                             `{"a":"1` + strings.Repeat("0", 8190) + `"}`,
		`{"a":1e-8189,` + trace + `}`:              `{"a":"0.` + strings.Repeat("0", 8188) + `1",` + trace + `}`,
		`{"a":0e131071,"b":-1.50}`:                 `{"a":"0","b":"-1.50"}`,
		headersOf("null", 40):                      `null`,
		`{` + trace + `,` + headersOf("1", 32)[1:]: `{` + trace + `,` + headersOf(`"1"`, 32)[1:],
	} {
		var id, stored string
		row := db.Pool.QueryRow(t.Context(), "select "+db.Schema+".publish('t', 'b', headers => $1::text::jsonb)::text", headers)
		require.NoError(t, row.Scan(&id))

		row = db.Pool.QueryRow(t.Context(), "select coalesce(headers::text, 'null') from "+db.Schema+".outbox_events where id = $1", id)
		require.NoError(t, row.Scan(&stored))
		require.JSONEq(t, want, stored)
	}
}

// scheduleJSON schedules a valid request with the given members, and returns the detail of its refusal.
func scheduleJSON(t *testing.T, db *dbtest.DB, members string) (detail string) {
	t.Helper()
	request := `{"idempotencyKey":"k","recipient":"ann@example.com","channel":"email","payload":{},` + members + `}`
	row := db.Pool.QueryRow(t.Context(), "select coalesce(detail, '') from "+db.Schema+".schedule_json($1::text::jsonb)", request)
	require.NoError(t, row.Scan(&detail), "%.60s", members)
	return detail
}

func TestSchedulingRefusesLongNumbersWithoutExpandingThem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	arrays := hugeArrays()

	for name, array := range arrays {
		require.Equal(t, "payload: must be at most 10485760 bytes", scheduleJSON(t, db, `"payload":{"a":[`+array+`]}`), name)
	}

	huge := arrays["large"]
	for members, want := range map[string]string{
		`"fallback":{"recipient":"+15550100","channel":"SMS","payload":` + huge + `}`: "fallback.payload: must be at most 65536 bytes",
		`"payload":` + strings.Repeat("[", 64) + huge + strings.Repeat("]", 64):       "payload: must be nested at most 64 deep",
		`"payload":1e131071`:                      "payload: must not contain numbers outside a double's range",
		`"recipient":` + huge:                     "recipient: must be a string",
		`"priority":` + huge:                      "priority: must be a string",
		`"sensitive":` + huge:                     "sensitive: must be true or false",
		`"digest":{"windowSeconds":` + huge + `}`: "digest.windowSeconds: must be a whole number",
		`"maxAttempts":1e-16383`:                  "maxAttempts: must be a whole number",
		`"maxAttempts":1e131071`:                  "maxAttempts: must be between 1 and 1000",
	} {
		require.Equal(t, want, scheduleJSON(t, db, members))
	}

	for _, job := range []string{`{"tenant":` + huge + `}`, `{"priority":1e131071}`} {
		var detail string
		row := db.Pool.QueryRow(t.Context(), "select detail from "+db.Schema+".enqueue($1::text::jsonb, '{}', null)", job)
		require.NoError(t, row.Scan(&detail))
		require.Equal(t, "job: must have at most 65536 digits in its numbers", detail)
	}
}

func TestSchedulingStoresNumbersUpToTheLimit(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	small := "0." + strings.Repeat("0", 16382) + "1"
	deep := strings.Repeat("[", 64) + "1" + strings.Repeat("]", 64)

	for i, test := range []struct{ payload, want string }{
		{"[1e308,0e131071]", "[1" + strings.Repeat("0", 308) + ",0]"},
		{"[" + strings.Repeat("1e-16383,", 5) + "0]", "[" + strings.Repeat(small+",", 5) + "0]"}, // only an email may be so large
		{deep, deep},
	} {
		members := fmt.Sprintf(`"idempotencyKey":"%d","delaySeconds":0e-16383,"payload":%s`, i, test.payload)
		require.Empty(t, scheduleJSON(t, db, members))

		// Only the same payload counts as a repetition.
		var replayed bool
		row := db.Pool.QueryRow(t.Context(), "select replayed from "+db.Schema+".schedule($1, 'ann@example.com', 'EMAIL', $2)", fmt.Sprint(i), test.want)
		require.NoError(t, row.Scan(&replayed))
		require.True(t, replayed)
	}
}

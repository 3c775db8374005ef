package migrate_test

import (
	"fmt"
	"sort"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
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
	row := db.Pool.QueryRow(t.Context(), "select coalesce(detail, '') from "+db.Schema+".try_schedule_json($1::text::jsonb)", request)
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
		{"[[1, 20, 255], [1, 2.50]]", "[[1,\n20,255],[1,2.50]]"}, // the line break rules out the shortcut for integers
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

// refusalOf returns the detail that a function returns for a request. The call fails if its intermediate rows exceed 64 kB.
func refusalOf(t *testing.T, db *dbtest.DB, function, request string) (detail string) {
	t.Helper()
	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(t.Context(), "set local work_mem = '64kB'; set local temp_file_limit = 0")
		require.NoError(t, err)

		return tx.QueryRow(t.Context(), "select detail from "+db.Schema+"."+function+"($1::text::jsonb)", request).Scan(&detail)
	})
	require.NoError(t, err, "%.100s", request)
	return detail
}

func TestTooManyValuesAreRefusedWithoutReadingThem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	numbers := "[" + strings.Repeat("1,", 40000) + "1]"

	for members, want := range map[string]string{
		`"data":{"a":` + numbers + `}`:   "data: must be at most 61440 bytes",
		`"to":` + numbers:                "to: must have at most 1000 entries",
		`"channels":` + numbers:          "channels: must have at most 16 entries",
		`"newUsers":` + numbers:          "newUsers: must have at most 1000 entries",
		`"extra":` + headersOf("{}", 17): "extra: must have at most 16 entries",
		`"newUsers":[{"id":"a","addresses":` + headersOf(`"a"`, 17) + `}]`: "newUsers[0].addresses: must have at most 16 entries",
	} {
		require.Contains(t, refusalOf(t, db, "try_notify_json", `{"idempotencyKey":"k","category":"c","to":[],`+members+`}`), want)
	}

	const job = `{"idempotencyKey":"k","recipient":"+15550100","channel":"SMS","payload":`
	require.Equal(t, "payload: must be at most 65536 bytes", refusalOf(t, db, "try_schedule_json", job+numbers+`}`))
	require.Equal(t, "fallback.payload: must be at most 65536 bytes",
		refusalOf(t, db, "try_schedule_json", job+`{},"fallback":{"recipient":"t","channel":"PUSH","payload":`+numbers+`}}`))
}

// jsonb_object_agg over an outer join has a null for each channel that is not in use.
func TestNullEntriesDoNotCountAsChannels(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	nulls := headersOf("null", 17)

	for _, members := range []string{`"extra":` + nulls, `"newUsers":[{"id":"a","addresses":` + nulls + `}]`} {
		detail := refusalOf(t, db, "try_notify_json", `{"idempotencyKey":"k","category":"c","to":[],`+members+`}`)
		require.Equal(t, "category: must be declared before it is used", detail) // the last check
	}
}

// One-digit numbers take the most room in jsonb, compared with their text.
func TestTheDensestJSONFitsItsLimit(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	ones := func(n int) string { return strings.Repeat("1,", n) + "1" }

	const sms = `"channel":"SMS","recipient":"+15550100","payload":`
	require.Empty(t, scheduleJSON(t, db, sms+"[1"+ones(32766)+"]"))
	require.Equal(t, "payload: must be at most 65536 bytes", scheduleJSON(t, db, sms+"["+ones(32767)+"]"))

	for data, want := range map[string]string{
		`{"":[` + ones(30716) + `]}`:  "category: must be declared before it is used", // the last check
		`{"a":[` + ones(30716) + `]}`: "data: must be at most 61440 bytes",
	} {
		var detail string
		request := `{"idempotencyKey":"k","category":"c","to":[],"data":` + data + `}`
		require.NoError(t, db.Pool.QueryRow(t.Context(), "select detail from "+db.Schema+".try_notify_json($1::text::jsonb)", request).Scan(&detail))
		require.Equal(t, want, detail)
	}
}

// measure_json() has one method for small values, and one for large ones.
func TestLargeJSONIsMeasuredLikeSmallJSON(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)

	for value, want := range map[string]string{
		`"1"`:                          "(f,0,)",
		`[[[]]]`:                       "(t,0,)",
		`[{"a":{}}]`:                   "(t,0,)",
		`[[1.25,null],{"a":-1e8},[]]`:  "(f,10,100000000)",
		`{"a":{"b":0e-300},"c":10000}`: "(f,304,10000)",
	} {
		for _, padding := range []int{0, 12 << 20} {
			var got string
			sql := "select " + db.Schema + ".measure_json(jsonb_build_array($1::text::jsonb, repeat('x', $2)), 3)::text"
			require.NoError(t, db.Pool.QueryRow(t.Context(), sql, value, padding).Scan(&got))
			require.Equal(t, want, got, "%s with %d bytes", value, padding)
		}
	}
}

func nested(value string, depth int) string {
	return strings.Repeat("[", depth) + value + strings.Repeat("]", depth)
}

// A JSON path needs more stack for each level than the parser of jsonb does.
func TestTheDeepestJSONIsRefusedWithoutAnException(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)

	depth := sort.Search(100000, func(depth int) bool {
		_, err := db.Pool.Exec(t.Context(), "select $1::text::jsonb is null", nested("1", depth))
		return err != nil
	})
	deep := nested("1", depth*9/10)

	require.Equal(t, "payload: must be nested at most 64 deep", scheduleJSON(t, db, `"payload":`+deep))
	require.Equal(t, "request: must be nested at most 34 deep",
		refusalOf(t, db, "try_notify_json", `{"idempotencyKey":"k","category":"c","to":[],"extra":{"EMAIL":{"a":`+deep+`}}}`))
}

func TestLargeNestedPayloadsHaveTheLibrarysCanonicalForm(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	long := `"\u0001\/é` + strings.Repeat("x", 70000) + `"`
	sql := "select " + db.Schema + ".canonical_payload($1::text::json, 1)"

	for _, payload := range []string{
		long,
		` [ ` + long + ` , ` + long + ` ] `,
		`{"z": {"b": ` + long + `, "a": [1.0, {"d": 1, "c": ` + long + `}]}, "\u0001": "\u0001", "y": ` + long + `}`,
		`[[` + strings.Repeat("1, ", 40000) + `1], [` + strings.Repeat(" ", 70000) + `]]`,
		nested(long, 64),
	} {
		var got string
		require.NoError(t, db.Pool.QueryRow(t.Context(), sql, payload).Scan(&got))
		require.Equal(t, string(strictjson.AppendCanonical(nil, []byte(payload))), got)
	}

	for payload, want := range map[string]string{
		nested(long, 65):             "must be nested at most 64 deep",
		`[{"a":` + long + `,"a":1}]`: "must not contain duplicate member names",
		nested(long+`,1e309`, 3):     "must not contain numbers outside a double's range",
	} {
		_, err := db.Pool.Exec(t.Context(), sql, payload)
		require.ErrorContains(t, err, want)
	}
}

func TestNestingDoesNotMultiplyTheMemoryOfAPayload(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	conn := session(t, db.Pool)

	peakMiB := func() (peak int) {
		const sql = `select substring(pg_read_file('/proc/self/status', 0, 8192, true) from 'VmHWM:\s*(\d+)')::integer / 1024`
		if err := conn.QueryRow(t.Context(), sql).Scan(&peak); err != nil {
			t.Skipf("the server does not report its memory: %v", err)
		}
		return peak
	}
	before := peakMiB()

	var stored bool
	payload := nested(`"`+strings.Repeat("x", 1<<20)+`"`, 64)
	row := conn.QueryRow(t.Context(), "select id is not null from "+db.Schema+".schedule('k', 'ann@example.com', 'EMAIL', $1)", payload)
	require.NoError(t, row.Scan(&stored))
	require.True(t, stored)
	require.Less(t, peakMiB()-before, 100)
}

func TestPublishNamesTheCureForANullBody(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)

	_, err := db.Pool.Exec(t.Context(), "select "+db.Schema+".publish('t', (select jsonb_agg(1)::text where false))")

	var refusal *pgconn.PgError
	require.ErrorAs(t, err, &refusal)
	require.Contains(t, refusal.Hint, "An aggregate over no rows needs coalesce()")
}

package httpapi_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// page is a page as a client sees it.
type page struct {
	Items []struct {
		ID, Status, Recipient, Channel string
	}
	NextCursor *string
	link       string
}

// list reads a page. Parameters alternate between name and value.
func (s *server) list(t *testing.T, params ...string) page {
	t.Helper()
	query := url.Values{}
	for pair := range slices.Chunk(params, 2) {
		query.Set(pair[0], pair[1])
	}
	return s.page(t, "/notifications?"+query.Encode())
}

func (s *server) page(t *testing.T, target string) (p page) {
	t.Helper()
	a := s.get(t, target)
	require.Equal(t, http.StatusOK, a.status, a.body)
	require.NoError(t, json.Unmarshal([]byte(a.body), &p))
	require.NotNil(t, p.Items, "an empty list is a list")
	if link := a.header.Get("Link"); link != "" {
		rest, isNext := strings.CutSuffix(link, `>; rel="next"`)
		require.True(t, isNext, link)
		p.link = strings.TrimPrefix(rest, "<")
	}
	require.Equal(t, p.NextCursor != nil, p.link != "")
	return p
}

// fill creates jobs with equal timestamps, three recipients and two channels.
func (s *server) fill(t *testing.T, count int, headers ...string) {
	t.Helper()
	items := make([]string, count)
	for i := range items {
		items[i] = body("idempotencyKey", strconv.Quote(fmt.Sprintf("f%d", i)), "recipient", strconv.Quote(fmt.Sprintf("r+%d &%%", i%3)),
			"channel", []string{`"EMAIL"`, `"SMS"`}[i%2])
	}
	a := s.post(t, "/notifications/batch", `{"notifications":[`+strings.Join(items, ",")+`]}`, headers...)
	require.Equal(t, http.StatusOK, a.status, a.body)
}

func TestSystemPaginationReturnsEachJobOnceDuringInserts(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	s.fill(t, 300)
	for _, filters := range []string{"", "&status=PENDING", "&recipient=" + url.QueryEscape("r+1 &%"), "&channel=SMS&status=PENDING"} {
		var lists [][]string
		for _, limit := range []int{7, 100, 1000} {
			var ids []string
			pages := 0
			for target := fmt.Sprintf("/notifications?limit=%d%s", limit, filters); target != ""; pages++ {
				p := s.page(t, target)
				require.LessOrEqual(t, len(p.Items), limit)
				for _, job := range p.Items {
					if job.Recipient != "later" {
						ids = append(ids, job.ID)
					}
				}
				s.schedule(t, body("idempotencyKey", strconv.Quote(fmt.Sprint("later", filters, limit, pages)), "recipient", `"later"`))
				target = p.link
			}
			require.Len(t, slices.Compact(slices.Clone(ids)), len(ids))
			require.True(t, slices.IsSortedFunc(ids, func(a, b string) int { return strings.Compare(b, a) }), "newest first")
			lists = append(lists, ids)
		}
		require.Equal(t, lists[0], lists[1])
		require.Equal(t, lists[0], lists[2])
	}
	require.Len(t, s.list(t, "recipient", "r+1 &%", "limit", "1000").Items, 100)
	require.Len(t, s.list(t).Items, 50, "by default")
}

func TestRecipientsAreTakenLiterally(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for i, recipient := range []string{"+15550100", "15550100", "100%", "a_c", "abc"} {
		s.schedule(t, body("idempotencyKey", strconv.Quote(strconv.Itoa(i)), "recipient", strconv.Quote(recipient)))
	}
	for query, want := range map[string]string{
		"%2B15550100": "+15550100", "+15550100": "15550100", "100%25": "100%", "a_c": "a_c", "%25": "", "a%25": "",
	} {
		p := s.page(t, "/notifications?recipient="+query)
		if want == "" {
			require.Empty(t, p.Items)
			continue
		}
		require.Len(t, p.Items, 1, query)
		require.Equal(t, want, p.Items[0].Recipient)
	}
}

func TestInvalidQueriesAreRejected(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	s.fill(t, 10)
	first := s.list(t, "limit", "3", "channel", "EMAIL")
	cursor := *first.NextCursor
	flipped := "B" + cursor[1:]
	for query, field := range map[string]string{
		"limit=0": "limit", "limit=-1": "limit", "limit=1.5": "limit", "limit=1e9": "limit", "limit=abc": "limit", "limit=1001": "limit",
		"limit=": "limit", "limit=+5": "limit", "limit=%2B5": "limit", "limit=0x10": "limit", "limit=1_0": "limit",
		"limit=99999999999999999999": "limit", "limit=1&limit=1": "limit",
		"status=sent.": "status", "status=SENT,DEAD": "status", "status=X": "status", "status=": "status",
		"recipient=%00": "recipient", "recipient=%ff": "recipient", "recipient=": "recipient", "recipient=a&recipient=b": "recipient",
		"recipient=" + strings.Repeat("r", 321): "recipient", "recipient=+": "recipient",
		"channel=a%20b": "channel", "channel=": "channel",
		"cursor=": "cursor", "cursor=" + flipped: "cursor", "cursor=" + cursor: "cursor", // without its filter
		"channel=SMS&cursor=" + cursor: "cursor", "channel=EMAIL&status=PENDING&cursor=" + cursor: "cursor",
		"channel=EMAIL&cursor=" + cursor + "A": "cursor", "cursor=" + strings.Repeat("A", 10_240): "cursor",
		"cursor='%3Bdrop%20table%20x": "cursor", "cursor=%0a" + cursor: "cursor",
		"idempotencyKey=": "idempotencyKey", "idempotencyKey=%01": "idempotencyKey", "idempotencyKey=k&status=SENT": "idempotencyKey",
		"idempotencyKey=k&limit=0": "limit", "idempotencyKey=k&limit=1001": "limit",
		"owner=a": "query", "Limit=5": "query", "x": "query", "=": "query", "&&a=b&": "query",
		"limit=%zz": "query", "limit=1;status=SENT": "query", "%00=1": "query",
	} {
		s.get(t, "/notifications?"+query).requireFault(t, field)
	}
	require.NotEmpty(t, s.list(t, "limit", "4", "channel", "EMAIL", "cursor", cursor).Items, "another limit is no other list")
	id := first.Items[0].ID
	for _, target := range []string{"/notifications/" + id, "/notifications/" + id + "/attempts", "/webhook-endpoints"} {
		s.get(t, target+"?x=1").requireFault(t, "query")
	}
	for _, target := range []string{"/notifications", "/notifications/batch", "/notifications/retry", "/channels/EMAIL/pause"} {
		s.post(t, target+"?dryRun=true", body()).requireFault(t, "query")
	}
	require.Equal(t, 10, s.stored(t))
}

func TestFindJobByIdempotencyKey(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	job := s.schedule(t, body("idempotencyKey", `"a b+c"`))
	p := s.page(t, "/notifications?idempotencyKey=a+b%2Bc&limit=5")
	require.Len(t, p.Items, 1)
	require.Equal(t, job["id"], p.Items[0].ID)
	require.Empty(t, s.list(t, "idempotencyKey", "other").Items)
}

func TestExplainReportsWhoPausedAChannel(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	id := s.schedule(t, body(), bearer(acmeAll)...)["id"].(string)
	paused := s.do(t, http.MethodPost, "/channels/EMAIL/pause", `{"reason":"the provider moves"}`, bearer(allSystem)...)
	require.Equal(t, http.StatusOK, paused.status)
	first := func(key string) map[string]any {
		why := s.do(t, http.MethodGet, "/notifications/"+id+"/explain", "", bearer(key)...).object(t)
		require.Equal(t, id, why["job"].(map[string]any)["id"])
		return why["causes"].([]any)[0].(map[string]any)
	}
	cause := first(allSystem)
	require.Equal(t, "channel_paused", cause["code"])
	require.Equal(t, "the provider moves", cause["reason"])
	require.Contains(t, cause["by"], "key:")
	cause = first(acmeAll)
	require.Equal(t, "channel_paused", cause["code"])
	require.Nil(t, cause["by"])
	require.Nil(t, cause["reason"])

	channel := s.do(t, http.MethodGet, "/channels", "", bearer(allSystem)...).object(t)["items"].([]any)[0].(map[string]any)
	require.Equal(t, true, channel["paused"])
	require.Equal(t, "the provider moves", channel["reason"])
	require.EqualValues(t, 1, channel["due"])
}

// A caller with access to all tenants finds the key in each of them.
func TestKeyIsFoundInEveryTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, manyKeys(t))
	for _, key := range []string{acmeAll, otherAll, noTenant} {
		s.schedule(t, body("idempotencyKey", `"k"`), bearer(key)...)
	}
	for key, want := range map[string]int{allSystem: 3, acmeAll: 1, noTenant: 1} {
		require.Len(t, s.pageAs(t, "/notifications?idempotencyKey=k", key).Items, want)
		found := s.do(t, http.MethodPost, "/notifications/search", `{"idempotencyKey":"k"}`, bearer(key)...).object(t)
		require.Len(t, found["items"], want)
	}
}

func TestSearchAcceptsListFilters(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	for _, key := range []string{`"1"`, `"2"`, `"3"`} {
		s.schedule(t, body("idempotencyKey", key, "recipient", `"ann@example.test"`))
	}
	s.schedule(t, body("idempotencyKey", `"4"`, "recipient", `"bob@example.test"`))
	page := s.post(t, "/notifications/search", `{"recipient":"ann@example.test","status":"pending","limit":2}`).object(t)
	require.Len(t, page["items"], 2)
	rest := s.post(t, "/notifications/search", `{"recipient":"ann@example.test","status":"PENDING","cursor":"`+page["nextCursor"].(string)+`"}`).object(t)
	require.Len(t, rest["items"], 1)
	s.post(t, "/notifications/search", `{"idempotencyKey":"k","status":"SENT"}`).requireProblem(t, http.StatusBadRequest, "invalid_request")
	s.post(t, "/notifications/search", `{"limit":0}`).requireProblem(t, http.StatusBadRequest, "invalid_request")
}

func TestEmptyListWarnsOfAPlusInItsQuery(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	s.schedule(t, body("idempotencyKey", `"a+b"`, "recipient", `"ann+shop@example.com"`, "group", `"two words"`))

	for target, parameter := range map[string]string{
		"/notifications?recipient=ann+shop@example.com":   "recipient",
		"/notifications?limit=5&recipient=+15550100":      "recipient",
		"/notifications?idempotencyKey=a+b":               "idempotencyKey",
		"/groups?prefix=c++":                              "prefix",
		"/notifications?recipient=ann%2Bshop@example.com": "",
		"/notifications?recipient=bob%20b@example.com":    "",
		"/notifications?group=two+words":                  "",
	} {
		response := s.get(t, target)
		require.Equal(t, http.StatusOK, response.status, response.body)

		var list struct{ Warning string }
		require.NoError(t, json.Unmarshal([]byte(response.body), &list))
		if parameter == "" {
			require.Empty(t, list.Warning, target)
			continue
		}
		require.Equal(t, "The + in the parameter "+parameter+" was read as a space. Write a plus sign as %2B.", list.Warning, target)
	}
}

package console_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/users"
)

// openWithUsers has a user u42 in two tenants. It returns the path of the one in acme, and the viewer to change.
func openWithUsers(t *testing.T) (*browser, string, *atomic.Pointer[console.Viewer]) {
	viewer := new(atomic.Pointer[console.Viewer])
	viewer.Store(&console.Viewer{Actor: "support", AllTenants: true, MayOperate: true, MayViewUsers: true})
	b := open(t, console.Options{Viewer: func(*http.Request) (console.Viewer, error) { return *viewer.Load(), nil }})
	require.NotContains(t, b.get("activity"), ">Users<")
	people, err := users.New(b.db.Pool, b.client, users.Config{})
	require.NoError(t, err)
	require.NoError(t, people.SetCategory(t.Context(), "news", users.Category{Via: []users.Via{{Channel: "EMAIL"}, {Channel: "SMS"}}}))
	require.NoError(t, people.ForTenant("zeta").Put(t.Context(), users.User{ID: "u42"}))
	acme := people.ForTenant("acme")
	require.NoError(t, acme.Put(t.Context(), users.User{ID: "u42", Name: "Wanda " + hostile, Addresses: map[notifyq.Channel]string{"EMAIL": "wlee@example.com"}}))
	sent, err := acme.Notify(t.Context(), users.Notice{
		Key: "welcome-Wanda-wlee", Category: "news", To: []string{"u42"}, Extra: map[notifyq.Channel]json.RawMessage{"EMAIL": []byte(`{"text":"hello"}`)},
	})
	require.NoError(t, err)
	return b, regexp.MustCompile(`users/[0-9a-f-]{36}`).FindString(b.get("jobs/" + sent.Jobs[0].String() + "/user")), viewer
}

func TestAUsersPageIsFoundMaskedAndRevealed(t *testing.T) {
	t.Parallel()
	b, path, _ := openWithUsers(t)
	_, both := b.post("find", url.Values{"q": {"u42"}})
	require.Regexp(t, `(?s)Matching users.*acme.*zeta`, both)
	_, page := b.post("find", url.Values{"q": {"WLEE@example.com"}})
	require.Contains(t, page, "The user had no phone number.")
	require.Contains(t, page, path+`/reveal?cursor="`)
	require.NotRegexp(t, "Wanda|wlee", page+b.get("users"))

	for action, want := range map[string]string{"/reveal": "Wanda &lt;script&gt;", "/export": `"payload":{"text":"hello"}`} {
		status, _ := b.post(path+action, nil)
		require.Equal(t, http.StatusBadRequest, status)
		_, page = b.post(path+action, url.Values{"reason": {"ticket 7"}})
		require.Contains(t, page, want)
		require.Contains(t, page, "wlee@example.com")
		require.Contains(t, b.get("audit?action="+action[1:]+"_user"), "User u42")
	}
}

func TestAUsersPageNeedsItsRights(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b, path, viewer := openWithUsers(t)
	for v, want := range map[console.Viewer][2]int{
		{Actor: "a", AllTenants: true, MayOperate: true}:                        {403, 403},
		{Actor: "a", MayOperate: true, MayViewUsers: true, Tenant: new("zeta")}: {404, 404},
		{Actor: "a", NoReveal: true, MayViewUsers: true, Tenant: new("acme")}:   {200, 403},
	} {
		viewer.Store(&v)
		status, _ := b.send(http.MethodGet, path, nil)
		require.Equal(t, want[0], status)
		for _, action := range []string{"/reveal", "/export", "/erase"} {
			status, _ = b.post(path+action, url.Values{"reason": {"r"}})
			require.Equal(t, want[1], status, action)
		}
		for _, list := range []string{"users", "find"} {
			if _, page := b.post(list, url.Values{"q": {"u42"}, "tenant": {"acme"}}); want[0] != http.StatusOK {
				require.NotContains(t, page, path)
			}
		}
	}
}

func TestErasingAnAddressLeadsToItsUsers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b, path, _ := openWithUsers(t)
	_, page := b.post("erase", url.Values{"Recipient": {"wlee@example.com"}, "confirmed": {"yes"}})
	require.Contains(t, page, "This erases only the address.")
	require.Contains(t, page, path)
	_, page = b.post(path+"/erase", nil)
	require.Contains(t, page, "User erased.")
	require.NotContains(t, page, path)
	require.Contains(t, page, "zeta")
}

func TestAnErasureNamesCopiesInOtherJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b, path, _ := openWithUsers(t)
	copied, err := b.client.Schedule(t.Context(), notifyq.Notification{
		Tenant: "acme", IdempotencyKey: "copied", Channel: "EMAIL", Recipient: "ben@example.com", Payload: []byte(`{"replyTo":["wlee@example.com"]}`),
	})
	require.NoError(t, err)
	b.server.Client().Jar, err = cookiejar.New(nil) // a cookie carries the warning past the redirect
	require.NoError(t, err)
	want := "s jobs: " + copied.ID.String()
	_, page := b.post(path+"/erase", nil)
	require.Contains(t, page, want)
	_, page = b.post("erase", url.Values{"Recipient": {"wlee@example.com"}, "confirmed": {"yes"}})
	require.Contains(t, page, want)
}

func TestAnErasureWarnsIfItCancelsAnEssentialJob(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const want = "The erasure cancelled an essential job"
	openEssential := func() (*browser, string) {
		b, path, _ := openWithUsers(t)
		require.NoError(t, b.client.Policies().Set(t.Context(), "news", notifyq.Policy{Essential: true}, notifyq.Operation{}))

		jar, err := cookiejar.New(nil) // a cookie carries the warning past the redirect
		require.NoError(t, err)
		b.server.Client().Jar = jar
		return b, path
	}

	b, _ := openEssential()
	_, page := b.post("erase", url.Values{"Recipient": {"wlee@example.com"}})
	require.Contains(t, page, "The erasure would cancel an essential job")
	_, page = b.post("erase", url.Values{"Recipient": {"wlee@example.com"}, "confirmed": {"yes"}})
	require.Contains(t, page, want)

	b, path := openEssential()
	_, page = b.post(path+"/erase", nil)
	require.Contains(t, page, want)
}

func TestOnlyProgramsWithUsersLinkThem(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	linked, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".", "..", "../httpapi").Output()
	require.NoError(t, err)
	require.NotRegexp(t, `notifyq/(users|templates)\b`, string(linked))
}

// millionUsersSQL gives each user an address, a preference and a notice. u7 has another 100,000 notices.
const millionUsersSQL = `
insert into @users select gen_random_uuid(), false, 't' || i % 100, 'u' || i, 'Ann', '', '', '' from generate_series(1, 1000000) i;
insert into @user_contacts select ref, now(), null, false, tenant, 'EMAIL', id || chr(64) || 'example.com', id || chr(64) || 'example.com' from @users;
insert into @user_preferences select ref, now(), true, tenant, 'news', 'EMAIL' from @users;
insert into @user_notices (ref, id, created_at, due_at, tenant, key, category, fingerprint)
select ref, lpad(to_hex(i), 32, '0')::uuid, now(), now(), tenant, i, 'news', 'f' from @users, generate_series(1, case id when 'u7' then 100000 else 1 end) i;
analyze`

// The page explains 40 pending jobs, whose emails wait behind 100,000 others. Finished jobs cost less.
func BenchmarkUserPageAmongAMillion(b *testing.B) {
	db, ctx := dbtest.New(b), b.Context()
	_, err := db.Pool.Exec(ctx, strings.ReplaceAll(millionUsersSQL, "@", db.Schema+"."))
	require.NoError(b, err)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(b, err)
	people, err := users.New(db.Pool, client, users.Config{})
	require.NoError(b, err)
	require.NoError(b, people.SetCategory(ctx, "news", users.Category{Via: []users.Via{{Channel: "EMAIL"}, {Channel: "PUSH"}}}))
	people = people.ForTenant("t7")
	n := users.Notice{Category: "news", Extra: map[notifyq.Channel]json.RawMessage{"EMAIL": []byte(`{}`), "PUSH": []byte(`{}`)}}
	for i := range 1000 {
		n.To = append(n.To, fmt.Sprint("u", 100*i+7))
	}
	for i := range 100 {
		require.NoError(b, people.AddDevice(ctx, "u7", users.Device{Channel: "PUSH", Token: fmt.Sprint("token", i%3)}))
		n.Key = fmt.Sprint("n", i)
		_, err = people.Notify(ctx, n)
		require.NoError(b, err)
	}
	server := httptest.NewServer(console.Handler(client, console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "support", AllTenants: true, MayViewUsers: true}, nil
	}}))
	defer server.Close()
	for _, term := range []string{"u7", "u7@example.com", "u500000"} {
		b.Run(term, func(b *testing.B) {
			for b.Loop() {
				response, err := server.Client().PostForm(server.URL+"/find", url.Values{"q": {term}}) //nolint:noctx // it ends with the server
				require.NoError(b, err)
				page, err := io.ReadAll(response.Body)
				require.NoError(b, errors.Join(err, response.Body.Close()))
				require.Contains(b, string(page), `class="outcomes"`)
			}
		})
	}
}

func TestWarningsAndTheAuditLogNameOnlyVisibleUsers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b, path, viewer := openWithUsers(t)
	b.post(path+"/reveal", url.Values{"reason": {"r"}})
	viewer.Store(&console.Viewer{Actor: "a", AllTenants: true, MayOperate: true})
	_, page := b.post("erase", url.Values{"Recipient": {"wlee@example.com"}})
	require.Contains(t, page, "This erases only the address.")
	require.NotRegexp(t, `\bu42\b`, page+b.get("audit"))
}

func TestAUsersPageMasksPastAndErasedAddresses(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b, path, _ := openWithUsers(t)
	people, err := users.New(b.db.Pool, b.client, users.Config{})
	require.NoError(t, err)
	require.NoError(t, people.ForTenant("acme").Put(t.Context(), users.User{ID: "u42", Addresses: map[notifyq.Channel]string{}}))
	require.NotContains(t, b.get(path), "wlee")
	b.post("erase", url.Values{"Recipient": {"wlee@example.com"}, "confirmed": {"yes"}})
	_, page := b.post(path+"/reveal", url.Values{"reason": {"r"}})
	require.Contains(t, page, "welcome-Wanda-•••")
}

func TestAGroupWithOnlyInboxItemsIsCancelled(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b, ctx := open(t, console.Options{}), t.Context()
	people, err := users.New(b.db.Pool, b.client, users.Config{})
	require.NoError(t, err)
	require.NoError(t, people.SetCategory(ctx, "news", users.Category{Via: []users.Via{{Channel: users.Inbox}}}))
	require.NoError(t, people.Put(ctx, users.User{ID: "u42"}))
	for _, group := range []string{"a", "b"} {
		_, err = people.Notify(ctx, users.Notice{
			Key: group, Group: group, Category: "news", To: []string{"u42"}, SendAt: time.Now().Add(time.Hour),
			Extra: map[notifyq.Channel]json.RawMessage{users.Inbox: []byte(`{"title":"Sale"}`)},
		})
		require.NoError(t, err)
	}
	require.Contains(t, b.get("activity/cancel?status=PENDING&category=news"), "Scheduled inbox items remain")
	const action = "activity/cancel?status=PENDING&group=a"
	_, page := b.post(action, hiddenFields(b.get(action)))
	require.Contains(t, page, "0 jobs and 1 scheduled inbox item cancelled")
	require.Contains(t, b.get("audit"), "Scheduled inbox items cancelled")

	page = b.get("groups?name=b")
	require.Contains(t, page, "1 scheduled item")
	_, page = b.post(b.target(page, "groups/cancel"), nil)
	require.Contains(t, page, "Group cancelled: 1 scheduled inbox item.")
}

func TestOnlyAnOperatorsErasureHashesASuppressionForAllTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for tenant, want := range map[*string]string{nil: "", new("acme"): "wlee@example.com"} {
		b, path, viewer := openWithUsers(t)
		entry := notifyq.Suppression{Channel: "EMAIL", Address: "wlee@example.com", Reason: notifyq.SuppressionManual, AllTenants: true}
		_, err := b.client.Suppressions().Add(t.Context(), entry, notifyq.Operation{})
		require.NoError(t, err)

		if tenant != nil {
			viewer.Store(&console.Viewer{Actor: "support", MayOperate: true, MayViewUsers: true, Tenant: tenant})
		}
		_, page := b.post(path+"/erase", nil)
		require.Contains(t, page, "User erased.")

		list, _, err := b.client.Suppressions().List(t.Context(), notifyq.SuppressionFilter{}, 0, "")
		require.NoError(t, err)
		require.Equal(t, want, list[0].Address)
	}
}

package dev

import (
	"context"
	"encoding/json"
	"html"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/starter"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// visitor uses the start page without a browser.
type visitor struct {
	t    *testing.T
	base string
	key  string

	process *running
}

// runAsTemporary starts -dev as if db were its temporary database, which saves starting a server.
func runAsTemporary(t *testing.T, db *dbtest.DB, environ ...string) visitor {
	t.Helper()
	environ = append(environ, "DATABASE_SCHEMA="+db.Schema, "WORKER_POLL_INTERVAL_MS=20")
	s, err := settings.Load(environ, settings.Options{Role: settings.RoleAPI, Dev: true})
	require.NoError(t, err)
	s.DatabaseURL = db.URL

	listener, err := httpserver.Listen(t.Context(), "127.0.0.1:0")
	require.NoError(t, err)

	var r running
	done := make(chan error)
	go func() {
		done <- serve(t.Context(), app.Development{Stdout: &r.screen, Stderr: &r.log, Margins: dbtest.Margins()}, s, listener, true)
	}()
	t.Cleanup(func() { require.NoError(t, <-done) })

	base := "http://" + listener.Addr().String()
	r.shows(t, base+"/ and send a sample")
	return visitor{t: t, base: base, process: &r}
}

func (v visitor) call(method, path, body string, changes ...func(*http.Request)) (status int, response string) {
	v.t.Helper()
	req, err := http.NewRequest(method, v.base+"/"+path, strings.NewReader(body))
	require.NoError(v.t, err)
	req.Close = true
	req.Header.Set("Content-Type", "application/json")
	if v.key != "" {
		req.Header.Set("Authorization", "Bearer "+v.key)
	}
	for _, change := range changes {
		change(req)
	}

	resp, err := http.DefaultClient.Do(req)
	require.NoError(v.t, err)
	defer resp.Body.Close()
	read, err := io.ReadAll(resp.Body)
	require.NoError(v.t, err)
	return resp.StatusCode, string(read)
}

func (v visitor) must(method, path, body string) string {
	v.t.Helper()
	status, response := v.call(method, path, body)
	require.Less(v.t, status, http.StatusMultipleChoices, "%s: %s", path, response)
	return response
}

func (v visitor) find(pattern, text string) string {
	v.t.Helper()
	match := regexp.MustCompile("(?s)" + pattern).FindStringSubmatch(text)
	require.NotNil(v.t, match, "%s in %s", pattern, text)
	return match[1]
}

// shown returns the text of the page's element with an ID.
func (v visitor) shown(id string) string {
	v.t.Helper()
	return html.UnescapeString(v.find(`id="`+id+`"[^>]*>(.*?)</`, v.must("GET", "", "")))
}

type plannedRequest struct{ Method, Path, Body string }

func (v visitor) plan(sample string) []plannedRequest {
	v.t.Helper()
	var plan map[string][]plannedRequest
	require.NoError(v.t, json.Unmarshal([]byte(v.shown("plan")), &plan))
	require.NotEmpty(v.t, plan[sample])
	return plan[sample]
}

// click makes a sample's requests, and returns the ID of its job.
func (v visitor) click(sample string) string {
	v.t.Helper()
	var response string
	for _, r := range v.plan(sample) {
		response = v.must(r.Method, r.Path, r.Body)
	}
	return v.jobIn(response)
}

func (v visitor) jobIn(response string) string {
	v.t.Helper()
	return v.find(`"jobs":\["([^"]+)"`, response)
}

// await returns the response to a GET request once it contains text.
func (v visitor) await(path, text string) string {
	v.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		_, response := v.call("GET", path, "")
		if strings.Contains(response, text) {
			return response
		}
		require.True(v.t, time.Now().Before(deadline), "%s lacks %s: %s", path, text, response)
	}
}

// message returns what a job has sent.
func (v visitor) message(id string) string {
	v.t.Helper()
	response := v.must("POST", "notifications/"+v.awaitSent(id)+"/reveal", `{"reason":"test","message":true}`)

	var revealed struct {
		Message struct{ Payload json.RawMessage }
	}
	require.NoError(v.t, json.Unmarshal([]byte(response), &revealed))
	return string(revealed.Message.Payload)
}

// digestOf ends an item's window, and returns the ID of its digest.
func (v visitor) digestOf(item string) string {
	v.t.Helper()
	v.must("POST", "notifications/"+item+"/send-now", `{"reason":"test"}`)
	return v.find(`"digestId":"([^"]+)"`, v.await("notifications/"+item, `"digestId":"`))
}

// shownSetup and shownNotice have the Go that the page shows.
func shownSetup(ctx context.Context, client *notifyq.Client, people *users.Client) error {
	err := client.Policies().Set(ctx, "sample-mention",
		notifyq.Policy{Unsubscribe: true}, notifyq.Operation{})
	if err != nil {
		return err
	}

	err = people.SetCategory(ctx, "sample-mention", users.Category{
		Title: "Mentions",
		Via:   []users.Via{{Channel: users.Inbox}, {Channel: "EMAIL"}},
	})
	if err != nil {
		return err
	}

	err = people.Put(ctx, users.User{
		ID:        "sample-ann",
		Name:      "Ann",
		Addresses: map[notifyq.Channel]string{"EMAIL": "ann@example.org"},
	})
	return err
}

func shownNotice(ctx context.Context, people *users.Client) error {
	_, err := people.Notify(ctx, users.Notice{
		Key:      "mention-00000000",
		Category: "sample-mention",
		Template: "mention",
		To:       []string{"sample-ann"},
		Data: []byte(`{
		"author": "Ben",
		"title": "Launch plan",
		"comment": "@Ann, could you check the dates?",
		"url": "https://example.com/comments/1"
	}`),
	})
	return err
}

func TestShownGoAndCurlSendTheSample(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is needed")
	}

	const key = "dev-key-0123456789"
	db := dbtest.New(t)
	v := runAsTemporary(t, db, "API_KEYS="+key+":*:schedule+read+operate+users", "API_REQUIRE_REASON=true")
	v.key = key

	set, err := templates.New(templates.Config{FS: starter.FS})
	require.NoError(t, err)
	client := newClient(t, db)
	people, err := users.New(db.Pool, client, users.Config{Templates: set, URL: v.base})
	require.NoError(t, err)
	require.NoError(t, shownSetup(t.Context(), client, people))
	require.NoError(t, shownNotice(t.Context(), people))
	require.Contains(t, v.await("", "Ben mentioned you in Launch plan"), "could you check the dates?")

	source, err := os.ReadFile("start_test.go")
	require.NoError(t, err)
	for _, id := range []string{"go-setup", "go"} {
		shown := regexp.MustCompile(`mention-\w{8}`).ReplaceAllString(v.shown(id), "mention-00000000")
		require.NotEmpty(t, shown)
		require.Contains(t, strings.Join(strings.Fields(string(source)), " "), strings.Join(strings.Fields(shown), " "))
	}

	// Without the category, the notice works only if the shown setup does.
	commands := v.shown("curl-setup") + "\n" + v.shown("curl")
	v.must("DELETE", "categories/sample-mention", "")
	shell := exec.CommandContext(t.Context(), "sh", "-ec", commands)
	shell.Env = []string{"PATH=" + os.Getenv("PATH"), "NOTIFYQ_API_KEY=" + key}
	out, err := shell.CombinedOutput()
	require.NoError(t, err, string(out))
	require.NotContains(t, string(out), `"code"`)
	require.Contains(t, v.message(v.jobIn(string(out))), "View the comment")

	require.Contains(t, v.message(v.digestOf(v.click("digest"))), "3 new mentions")
}

func TestSamplesLeaveOtherRequestsAlone(t *testing.T) {
	t.Parallel()
	v := runAsTemporary(t, dbtest.New(t))
	require.Contains(t, v.message(v.click("mention")), "View the comment")

	preferences := v.find(`href="`+regexp.QuoteMeta(v.base)+`/([^"]+)">Open her preference page`, v.must("GET", "", ""))
	require.Contains(t, v.must("GET", preferences, ""), "#1a56db", "the page has the brand of the sample's mail")

	for _, r := range v.plan("mention") {
		status, response := v.call(r.Method, r.Path, r.Body, func(req *http.Request) { req.ContentLength = -1 })
		require.Less(t, status, http.StatusMultipleChoices, "with a chunked body: %s", response)
	}

	const plain = `{"subject":"Hi","text":"Hello"}`
	v.must("PUT", "categories/mention", `{"via":[{"channel":"EMAIL"}]}`)
	response := v.must("POST", "notices", `{"idempotencyKey":"a","category":"mention","to":["sample-ann"],"extra":{"EMAIL":`+plain+`}}`)
	require.JSONEq(t, plain, v.message(v.jobIn(response)))

	var item string
	for _, key := range []string{"b", "c"} {
		item = v.find(`"id":"([^"]+)"`, v.must("POST", "notifications", `{"idempotencyKey":"`+key+
			`","channel":"EMAIL","recipient":"ann@example.com","payload":`+plain+`,"digest":{"key":"d","windowSeconds":900}}`))
	}
	digest := v.must("GET", "inbox?id="+v.awaitSent(v.digestOf(item)), "")
	require.Contains(t, digest, "2 new notifications")
	require.NotContains(t, digest, "<iframe")

	for path, body := range map[string]string{
		"notices":       `{"idempotencyKey":"e","category":"mention","to":["sample-ann"],"data":{"author":"Ben"}}`,
		"notifications": `{"idempotencyKey":"f","channel":"EMAIL","recipient":"a@example.com","payload":{"$notifyqTemplate":{"name":"welcome"}}}`,
	} {
		status, refusal := v.call("POST", path, body)
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, refusal, "TEMPLATES_DIR")
	}

	for _, path := range []string{"unknown", "/notices"} {
		status, _ := v.call("POST", path, "{}")
		require.Equal(t, http.StatusNotFound, status, path)
	}
}

func (v visitor) awaitSent(id string) string {
	v.t.Helper()
	v.await("notifications/"+id, `"status":"SENT"`)
	return id
}

func TestSamplesPreferTheVisitorsOwnTemplate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "mention"), 0o700))
	write := func(name, text string) {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "mention", name), []byte(text), 0o600))
	}

	write("email.tmpl", `{{define "subject"}}Own {{.Data.author}}{{end}}{{define "text"}}Hello {{.User.Name}}{{end}}`)
	v := runAsTemporary(t, dbtest.New(t), "TEMPLATES_DIR="+dir)
	require.Contains(t, v.must("GET", "", ""), "The samples use the starter")
	require.Contains(t, v.message(v.click("mention")), "View the comment")

	write("inbox.tmpl", `{{define "title"}}{{.Data.title}}{{end}}`)
	v.await("", "The samples use your template")
	require.Contains(t, v.message(v.click("mention")), "Own Ben")
}

func TestOnlyAClickOnThePageStoresSamples(t *testing.T) {
	t.Parallel()
	v := runAsTemporary(t, dbtest.New(t))
	otherHost := func(r *http.Request) { r.Host = "other.example" }
	otherSite := func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "cross-site") }

	status, _ := v.call("GET", "", "", otherHost)
	require.Equal(t, http.StatusForbidden, status)
	for _, r := range v.plan("mention") {
		for _, change := range []func(*http.Request){otherHost, otherSite} {
			status, _ := v.call(r.Method, r.Path, r.Body, change)
			require.Equal(t, http.StatusForbidden, status, r.Path)
		}
	}

	for _, list := range []string{"users", "categories", "policies", "notifications", "audit-log"} {
		require.Contains(t, v.must("GET", list, ""), `"items":[]`, list)
	}
}

func TestStartPageOfAProvidedDatabaseHasOnlyLinks(t *testing.T) {
	t.Parallel()
	const operator, tenant = "operator-0123456789", "tenant-0123456789"
	r := run(t, dbtest.New(t), "USERS=true", "API_KEYS="+operator+":*:operate,"+tenant+":shop:read+operate")
	r.shows(t, "Start page: ")
	open := func(key string) (int, string) {
		return r.inbox(t, func(req *http.Request) {
			req.URL.Path = "/"
			req.SetBasicAuth("", key)
		})
	}

	for _, key := range []string{"", tenant} {
		status, _ := open(key)
		require.Equal(t, http.StatusUnauthorized, status)
	}

	_, page := open(operator)
	require.Contains(t, page, `href="console/"`)
	require.NotContains(t, page, "<button")
	require.NotContains(t, page, "<script")
}

func TestSamplesNeedTheTemporaryDatabaseTheMockAndUsers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		environ string
		users   bool
		needs   string
	}{
		{"", true, ""},
		{"USERS=", true, ""},
		{"USERS=false", false, "USERS=true"},
		{"DATABASE_URL=postgres://127.0.0.1/app", false, "DATABASE_URL"},
		{"CHANNELS=SMS", true, "mock"},
		{"PROVIDER=http PROVIDER_URL=http://127.0.0.1:1", true, "mock"},
		{"PROVIDER_EMAIL=mock,http PROVIDER_URL=http://127.0.0.1:1", true, "mock"},
	} {
		s, err := settings.Load(strings.Fields(c.environ), settings.Options{Role: settings.RoleAPI, Dev: true})
		require.NoError(t, err, c.environ)
		require.Equal(t, c.users, s.Users, c.environ)

		needs := app.NoSamples(s, s.DatabaseURL == "")
		require.Contains(t, needs, c.needs, c.environ)
		require.Equal(t, c.needs == "", needs == "", c.environ)
	}
}

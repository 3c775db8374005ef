package e2e_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func templatesDir(t *testing.T, sources map[string]string) string {
	dir, fsys := t.TempDir(), fstest.MapFS{}
	for name, source := range sources {
		fsys[name] = &fstest.MapFile{Data: []byte(source)}
	}
	require.NoError(t, os.CopyFS(dir, fsys))
	return "TEMPLATES_DIR=" + dir
}

func TestSystemTemplatesAndDigestsNeedNoGoCode(t *testing.T) {
	begin(t)
	sources := map[string]string{
		"layout.tmpl":           `{{define "html"}}{{template "content" .}}{{with .UnsubscribeURL}}<a href="{{.}}">x</a>{{end}}{{end}}`,
		"comment/email.de.tmpl": `{{define "subject"}}{{len .Items}} neu{{end}}{{define "html"}}{{range .Items}}<p>{{.Data.text}}{{end}}{{end}}`,
	}
	older := templatesDir(t, sources)
	sources["code/sms.tmpl"] = "Code {{.Data.code}}"
	g := newGateway(t)
	s := assemble(t, 0, append(g.settings(), templatesDir(t, sources), "PUBLIC_URL=https://notify.example")...)
	worker := s.worker(older)
	api := s.as(owner)
	keys := 0
	post := func(api *caller, channel, recipient, members string) httpResponse {
		keys++
		return api.post("/notifications", fmt.Sprintf(`{"idempotencyKey":"k%d","channel":%q,"recipient":%q,%s}`, keys, channel, recipient, members))
	}
	comment := func(data string) string {
		return `"payload":{"$notifyqTemplate":{"name":"comment","locale":"de-CH","data":` + data + `}}`
	}
	const window, code = `,"digest":{"windowSeconds":3600}`, `"payload":{"$notifyqTemplate":{"name":"code","data":{"code":12345678901234567890}}}`

	for members, want := range map[string]string{
		comment(`{}`) + window: ".Data.text is missing",
		code:                   "has no file email.tmpl",
		comment(`{"text":"a"}`) + `,"fallback":{"channel":"SMS","recipient":"+15555550100",` + comment(`{}`) + `}`: "has no file sms.tmpl",
	} {
		require.Contains(t, post(api, "EMAIL", "nobody@example.test", members).refused(http.StatusBadRequest, "invalid_request").body, want)
	}

	api.do(http.MethodPut, "/policies/news", `{"unsubscribe":true}`).want(http.StatusOK)
	post(api, "EMAIL", "ann@example.test", comment(`{"text":"<b>{{unsubscribe_url}}"}`)+`,"category":"news"`).want(http.StatusCreated)
	post(api, "EMAIL", "ben@example.test", comment(`{"text":"first"}`)+window).want(http.StatusCreated)
	for recipient, members := range map[string]string{
		"ben@example.test": comment(`{"text":"second"}`),
		"cat@example.test": `"payload":{"subject":"Invoice","html":"<p>9 EUR</p>"}`,
	} {
		id := post(api, "EMAIL", recipient, members+window).want(http.StatusCreated).job().ID
		api.post("/notifications/"+id+"/send-now", "").want(http.StatusOK)
	}
	for recipient, want := range map[string]string{
		"ann@example.test": `^1 neu <p>&lt;b&gt;{{unsubscribe_url}}<a href="https://notify.example/unsubscribe/[\w-]+">x</a>$`,
		"ben@example.test": `^2 neu (<p>first|<p>second){2}$`,
		"cat@example.test": `^Invoice <p>9 EUR</p>$`,
	} {
		g.awaits(recipient, 1)
		var mail struct{ Subject, HTML string }
		httpResponse{t: t, body: string(g.seen(recipient)[0].Payload)}.into(&mail)
		require.Regexp(t, want, mail.Subject+" "+mail.HTML)
	}

	// The worker lacks the new template, so the job waits for one that has it.
	id := post(api, "SMS", "+15555550100", code+`,"maxAttempts":1`).want(http.StatusCreated).job().ID
	until(t, "the worker has said why", func() bool { return worker.logged("template.render_failed", id) > 0 })
	until(t, "the job is explained", func() bool { return strings.Contains(api.get("/notifications/"+id+"/explain").body, "unrendered") })
	worker.terminate()
	require.Zero(t, worker.code())
	require.Equal(t, "PENDING", api.job(id).Status)
	require.Empty(t, api.attempts(id))
	api.post("/notifications/"+id+"/send-now", "").want(http.StatusOK) // before a worker can claim the job
	s.worker()
	api.ends(id, "SENT")
	require.JSONEq(t, `{"text":"Code 12345678901234567890"}`, string(g.seen("+15555550100")[0].Payload))

	bare := s.probe(s.start("notifyq-api", "TEMPLATES_DIR="))
	bare.key = owner
	require.Contains(t, post(bare, "SMS", "+15555550100", code).refused(http.StatusBadRequest, "invalid_request").body, "TEMPLATES_DIR")
}

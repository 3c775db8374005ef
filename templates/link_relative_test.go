package templates_test

import (
	"encoding/json"
	"fmt"
	htmltemplate "html/template"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/templates"
)

const (
	brandName = "notifyq-brand.json"
	siteBrand = `{"url":"https://a.example/app/","tenants":{"acme":{"url":"https://acme.example"},"bare":{"name":"Bare"}}}`
)

// mailOf returns the mail of a delivery that needs no warning.
func mailOf(t *testing.T, set *templates.Set, d notifyq.Delivery) message.Email {
	t.Helper()
	sent, warning := sendWithWarning(t, set, d)
	assert.Empty(t, warning)
	mail, err := message.ParseEmail([]byte(sent))
	require.NoError(t, err)
	return mail
}

func TestARelativeLinkIsResolvedAgainstTheBrandsURL(t *testing.T) {
	t.Parallel()
	for source, want := range map[string]string{
		`<a href="{{.Data.url}}">Open</a>`:                       `<a href="https://a.example/c/981">Open</a>`,
		`{{template "button" dict "url" .Data.url}}`:             `<a href="https://a.example/c/981">Open</a>`,
		`<a href="{{.Data.url}}">a</a> Paste {{.Data.url}}.`:     `<a href="https://a.example/c/981">a</a> Paste https://a.example/c/981.`,
		`<A title="href=/x" HREF = 'c/1?a=b:c&amp;d=%2B'>`:       `<A title="href=/x" HREF = 'https://a.example/app/c/1?a=b:c&amp;d=%2B'>`,
		`<a href=../up><a href="?tab=1">`:                        `<a href=https://a.example/up><a href="https://a.example/app/?tab=1">`,
		`<img src="//cdn.example/l.png"><td background="/b">`:    `<img src="https://cdn.example/l.png"><td background="https://a.example/b">`,
		`<!--[if mso]><v:rect href="{{.Data.url}}"><![endif]-->`: `<!--[if mso]><v:rect href="https://a.example/c/981"><![endif]-->`,
	} {
		set := load(t, brandName, siteBrand, "layout.tmpl", linkButton, "t/email.tmpl", "«subject:s»«html:"+source+"»")
		p := payloadOf(t, variables{"url": "/c/981"})
		rendered, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p})
		require.NoError(t, err, source)
		assert.NoError(t, smtp.Check(rendered), source)
		assert.Equal(t, want, mailOf(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p}).HTML)
	}
}

func TestAResolvedLinkReachesTheTextTheLayoutAndADigest(t *testing.T) {
	t.Parallel()
	const page = `«subject:s»«html:<a href="{{.Data.url}}">Open</a>»`
	set := load(t, brandName, siteBrand,
		"layout.tmpl", `«autotext:on»«html:{{template "content" .}}<a href="/settings">Settings</a>»`,
		"t/email.tmpl", page,
		"own/email.tmpl", page+`«text:Open {{.Data.url}}, not {{.Data.url}}0 or /etc/hosts»`,
		"t/inbox.tmpl", `«title:t»«url:{{.Data.url}}»`)
	derived := payload("t", "", `{"url":"/c/1"}`)
	own := payload("own", "", `{"url":"/c/2"}`)

	mail := mailOf(t, set, notifyq.Delivery{Channel: "EMAIL", Tenant: "acme", Payload: derived})
	assert.Contains(t, mail.Text, "Open (https://acme.example/c/1)")
	assert.Contains(t, mail.Text, "Settings (https://acme.example/settings)")

	mail = mailOf(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: own})
	assert.Equal(t, "Open https://a.example/c/2, not /c/20 or /etc/hosts", mail.Text)

	mail = mailOf(t, set, *digest("EMAIL", derived, own))
	for _, link := range []string{"https://a.example/c/1", "https://a.example/c/2", "https://a.example/settings"} {
		assert.Contains(t, mail.HTML, `"`+link+`"`)
		assert.Contains(t, mail.Text, link)
	}

	item, err := set.Render(notifyq.Notification{Channel: "INBOX", Payload: derived})
	require.NoError(t, err)
	assert.JSONEq(t, `{"title":"t","url":"/c/1"}`, string(item))
}

func TestALinkThatCannotBeResolvedIsRefusedButAStoredJobIsSent(t *testing.T) {
	t.Parallel()
	set := load(t, brandName, siteBrand, "t/email.tmpl", `«subject:s»«html:{{with .Brand.Name}}{{.}}{{end}}<a href="{{.Data.url}}">»`)
	for _, c := range []struct{ tenant, url string }{
		{"bare", "/c/secret"},
		{"", "www.example.com/secret"},
		{"", "secret@example.com"},
		{"", "secret"},
	} {
		p := payloadOf(t, variables{"url": c.url})
		for _, digest := range []*notifyq.Digest{nil, {}} {
			_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Tenant: c.tenant, Payload: p, Digest: digest})
			require.ErrorIs(t, err, notifyq.ErrInvalid, c.url)
			assert.Regexp(t, `t/email.tmpl(:1)?: has a relative link`, err)
			assert.NotContains(t, err.Error(), "secret")
		}

		sent, warning := sendWithWarning(t, set, notifyq.Delivery{Channel: "EMAIL", Tenant: c.tenant, Payload: p})
		assert.Contains(t, sent, c.url)
		assert.Equal(t, 1, strings.Count(warning, "has a relative link"), warning)
		assert.NotContains(t, warning, "secret")
	}

	replaced := payloadOf(t, variables{"url": "secret"}, `"html":"<p>Hi</p>"`)
	_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: replaced})
	assert.NoError(t, err, "the link is not sent")
}

func TestALinkInACommentNeverStopsTheMail(t *testing.T) {
	t.Parallel()
	funcs := map[string]any{"toHTML": func(s string) htmltemplate.HTML { return htmltemplate.HTML(s) }}
	const comment = `<a href="www.example.com">a</a> <a href="README.md">b</a> <a href="/docs">c</a>`
	p := payloadOf(t, variables{"comment": comment})

	for _, action := range []string{`{{raw .Data.comment}}`, `{{.Data.comment | toHTML}}`} {
		for brand, docs := range map[string]string{`{}`: "/docs", siteBrand: "https://a.example/docs"} {
			set, err := templates.New(templates.Config{Funcs: funcs, FS: fstest.MapFS{
				brandName:       {Data: []byte(brand)},
				"t/email.tmpl":  {Data: []byte(`{{define "subject"}}s{{end}}<p>` + action + `</p>`)},
				"t/sample.json": {Data: fmt.Appendf(nil, `{"comment":%q}`, comment)},
			}})
			require.NoError(t, err)
			assert.NotContains(t, findingsOf(set), "relative link")

			for _, digest := range []*notifyq.Digest{nil, {}} {
				rendered, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p, Digest: digest})
				require.NoError(t, err, action)
				assert.NoError(t, smtp.Check(rendered))
			}

			want := "<p>" + strings.Replace(comment, "/docs", docs, 1) + "</p>"
			assert.Equal(t, want, mailOf(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p}).HTML)
			assert.Contains(t, mailOf(t, set, *digest("EMAIL", p, p)).HTML, want)
		}
	}
}

func TestACommentDoesNotHideATemplatesOwnLink(t *testing.T) {
	t.Parallel()
	p := payloadOf(t, variables{"comment": `<a href="README.md">a</a>`, "url": "README.md"})
	for _, own := range []string{`README.md`, `{{.Data.url}}`, `{{raw .Data.url}}`} {
		source := `«subject:s»«html:{{raw .Data.comment}}<a href="` + own + `">b</a>{{raw .Data.comment}}»`
		_, err := load(t, "t/email.tmpl", source).Render(notifyq.Notification{Channel: "EMAIL", Payload: p})
		assert.ErrorContains(t, err, "has a relative link", own)
	}
}

func TestWorkingLinksKeepTheirBytes(t *testing.T) {
	t.Parallel()
	for _, page := range []string{
		`<a href="https://example.com/?src=mail"><a href="mailto:a@example.com"><a href="shop://cart">`,
		`<a href="#top"><a href=""><img src="cid:l">`,
		`<a href="%unsubscribe_url%"><a href="*|A|*"><a href="[unsubscribe]"><a href="-url-">`,
		`<a href="<%asm_preferences_raw_url%>"><a href="{{{RESEND_UNSUBSCRIBE_URL}}}">`,
		`<a href="CONFIRM_URL"><a href="BASE_URL/orders"><a href="__BASE__/orders"><a href="-site-/o?id=1"><a href=":url"><a href="((url))">`,
		`<img src="https://a.example/l.png" srcset="/l2.png 2x"><p style="background:url(/b.png)">`,
		`<p>href="/c/1"</p><!-- <a href="/old"> --><code>&lt;a href="/c"&gt;</code>`,
		`<link rel="stylesheet" href="app.css"><td background="white">`,
		`<base href="https://b.example/"><a href="/c/1">`,
	} {
		p := payloadOf(t, variables{"page": page})
		for _, brand := range []string{`{}`, siteBrand} {
			set := load(t, brandName, brand, "t/email.tmpl", `«subject:s»«html:{{raw .Data.page}}»`)
			rendered, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p})
			require.NoError(t, err, page)
			assert.NoError(t, smtp.Check(rendered), page)
			assert.Equal(t, page, mailOf(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p}).HTML)
		}
	}
}

// Scheduling never calls Config.Brand, which may return no URL.
func TestOnlyTheBrandFileLetsSchedulingAcceptARelativeLink(t *testing.T) {
	t.Parallel()
	const source = `«subject:s»<a href="{{.Brand.URL}}/settings"><a href="{{.Data.url}}">`
	find := func(tenant string) (templates.Brand, error) {
		if tenant == "" {
			return templates.Brand{Name: "No URL"}, nil
		}
		return templates.Brand{URL: "https://own.example"}, nil
	}
	relative := json.RawMessage(payload("t", "", `{"url":"/c/1"}`))

	set := loadWithBrands(t, find, "t/email.tmpl", source)
	rendered, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: payload("t", "", `{"url":"#"}`)})
	require.NoError(t, err, "the template expects the function's URL")
	assert.NoError(t, smtp.Check(rendered))
	_, err = set.Render(notifyq.Notification{Channel: "EMAIL", Payload: relative})
	assert.ErrorContains(t, err, brandName)

	set = loadWithBrands(t, find, brandName, siteBrand, "t/email.tmpl", source)
	assert.Contains(t, mailOf(t, set, notifyq.Delivery{Channel: "EMAIL", Tenant: "x", Payload: relative}).HTML, "https://own.example/c/1")
	assert.Contains(t, mailOf(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: relative}).HTML, "https://a.example/c/1")
}

func TestAWholeQueryKeepsItsBytes(t *testing.T) {
	t.Parallel()
	set := load(t, "t/email.tmpl", `«subject:s»«text:{{print "https://a.example/?" .Data.query}}»`)
	sent := send(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: payloadOf(t, variables{"query": "preview&print"})})
	assert.JSONEq(t, `{"subject":"s","text":"https://a.example/?preview&print"}`, sent)
}

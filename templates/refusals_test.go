package templates_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// assertOnlySchedulingRefuses returns the stored job's message.
func assertOnlySchedulingRefuses(t *testing.T, cause, layout, source string) string {
	t.Helper()
	const data = `{"id":7,"at":"2030-01-31T08:00:00Z"}`
	set := load(t, "layout.tmpl", layout, "t/email.tmpl", "«subject:s»"+source, "t/sample.json", data)
	p := payload("t", "", data)

	_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p})
	if assert.ErrorIs(t, err, notifyq.ErrInvalid, source) {
		assert.ErrorContains(t, err, cause)
	}
	assert.Regexp(t, `^ERROR .*`+cause+`.*$`, findingsOf(set), "one finding")

	sent, warning := sendWithWarning(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p})
	assert.Contains(t, warning, cause, source)
	return sent
}

func assertAccepted(t *testing.T, layout, source string) {
	t.Helper()
	set := load(t, "layout.tmpl", layout, "t/email.tmpl", "«subject:s»"+source)
	p := payload("t", "", `{"id":7,"at":"2030-01-31T08:00:00Z","layout":"DD.MM."}`)
	_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p})
	assert.NoError(t, err, source)
}

const brokenPartial = `«broken:<a href="%7B%7B.Data.url%7D%7D">Open</a>»`

func TestAnActionThatNeverRunsIsRefused(t *testing.T) {
	t.Parallel()
	for _, source := range []string{
		`<a href="%7B%7B.Data.url%7D%7D">`,
		`<a href="https://a.example/%7b%7b%20urlquery%20$.Data.id%20%7d%7d">`,
		`<a href="&#123;&#123;.UnsubscribeURL}}">`,
		`{{template "button" dict "url" "https://a.example/o/{{.Data.id}}"}}`,
		`{{template "button" dict "url" "{{.Data.id}}"}}`,
	} {
		assert.Contains(t, assertOnlySchedulingRefuses(t, "never runs", linkButton, "«html:"+source+"»"), "href")
	}

	assertOnlySchedulingRefuses(t, "never runs", brokenPartial, `«html:{{template "broken"}}»`)
	assertOnlySchedulingRefuses(t, "never runs", `«html:{{template "content" .}}<a href="%7B%7B.Brand.URL%7D%7D">»`, `«html:<p>Hi</p>»`)
}

func TestBracesThatAreNotOurActionsAreAccepted(t *testing.T) {
	t.Parallel()
	for _, source := range []string{
		`<a href="%7B%7Bunsubscribe_url%7D%7D"><a href="%7B%7Bcontact.Data%7D%7D"><a href="%7B%7B%20.SiteURL%20%7D%7D">`,
		`<a href="https://a.example/?q=%7B%7Bx%7D%7D">{{.Data.id}}</a> <code>&#123;&#123;.Data.id}}</code>`,
		`{{/* <a href="%7B%7B.Data.url%7D%7D"> */}}<p>Hi</p>`,
		`<p>Hi</p><!-- <a href="%7B%7B.Data.url%7D%7D"> -->`,
		`{{template "button" dict "url" "{{confirm_url}}"}}`,
		`{{template "button" dict "url" (print "https://a.example/o/" .Data.id)}}`,
		`<p>Write {{"{{.Data.id}}"}}</p>`,
	} {
		assertAccepted(t, linkButton+brokenPartial, "«html:"+source+"»")
	}

	assertAccepted(t, `«html:{{template "content" .}}<a href="%7B%7B.Brand.URL%7D%7D">»`, `«text:The layout's HTML is not used»`)
}

func TestAMailWithAnHTMLMistakeIsRefused(t *testing.T) {
	t.Parallel()
	const page = `<p>Hi</p><a href="https://a.example>Open</a>`
	sent := assertOnlySchedulingRefuses(t, "the attribute href has no closing quote", "", page)
	assert.JSONEq(t, fmt.Sprintf(`{"subject":"s","text":%q}`, page), sent)

	assertAccepted(t, "", `<p>Hi</p><a href="https://a.example">Open</a>`)
	assertAccepted(t, "", `«text:`+page+`»`)
	assertAccepted(t, "", `Write <a href=" to start a link`)
}

func TestADateLayoutThatPrintsNoDateIsRefused(t *testing.T) {
	t.Parallel()
	for source, text := range map[string]string{
		`{{$.Date "DD.MM.YYYY" .Data.at}}`:   "DD.MM.YYYY",
		`{{.Data.at | $.Date "%Y-%m-%d"}}`:   "%Y-%m-%d",
		`{{$.Date "Long Date" .Data.at}}`:    "Long Date",
		`{{.ScheduledAt.Format "HH:mm"}}`:    "HH:mm",
		`{{.ScheduledAt.Format "datetime"}}`: "datetime",
	} {
		for _, part := range []string{"text", "html"} {
			sent := assertOnlySchedulingRefuses(t, "the layout", "", "«"+part+":"+source+"»")
			require.JSONEq(t, fmt.Sprintf(`{"subject":"s",%q:%q}`, part, text), sent)
		}
	}
}

func TestADateLayoutThatPrintsSomePartIsAccepted(t *testing.T) {
	t.Parallel()
	for _, layout := range []string{"long date", "time", "MST", "-07:00", "PM", "Mon", "2006", "05.000", "01.02.2006", "DD.MM.2006"} {
		assertAccepted(t, "", fmt.Sprintf(`«text:{{$.Date %q .Data.at}}»`, layout))
	}
	assertAccepted(t, "", `«text:{{$.Date .Data.layout .Data.at}}»`)
	assertAccepted(t, "", `«text:Hi{{if .Data.never}}{{$.Date "DD.MM." .Data.at}}{{end}}»`)
}

package templates_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const (
	htmlLayout = `«html:<body>{{template "content" .}}{{with .UnsubscribeURL}}<a href="{{.}}">Stop</a>{{end}}</body>»`
	textLayout = `«text:{{template "content" .}}{{with .UnsubscribeURL}} Stop: {{.}}{{end}}»`
)

func TestAMailThatDefinesBodyGetsItsLayout(t *testing.T) {
	t.Parallel()
	const (
		text = `"body":"Hi <Ann> Stop: ` + optOut + `"`
		page = `"html":"<body><p>Hi &lt;Ann&gt;</p><a href=\"` + optOut + `\">Stop</a></body>"`
		both = htmlLayout + textLayout
	)
	for _, c := range []struct{ layout, source, want string }{
		{both, `«body:Hi {{.Data.v}}»`, text},
		{both, `«body:<p>Hi {{.Data.v}}</p>»`, page},
		{both, `«body:Hi {{.Data.v}}»«html:<p>Hi {{.Data.v}}</p>»`, text + "," + page},
		{both + `«body:[{{template "content" .}}]»`, `«body:Hi {{.Data.v}}»`, `"body":"[Hi <Ann>]"`},
		{`«unused:»`, `«body:<p>Hi {{.Data.v}}</p>»`, `"body":"<p>Hi <Ann></p>"`},
	} {
		set := load(t, "layout.tmpl", c.layout, "t/email.tmpl", "«subject:s»"+c.source)
		p := payloadOf(t, variables{"v": "<Ann>"})
		_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: p})
		require.NoError(t, err, c.source)
		assert.JSONEq(t, `{"subject":"s",`+c.want+`}`, send(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p, UnsubscribeURL: optOut}))
	}
}

func TestABodyThatCannotGetItsLayoutIsRefusedButAStoredJobIsSent(t *testing.T) {
	t.Parallel()
	for layout, want := range map[string]string{
		htmlLayout: `rename it to "html"`,
		`«text:{{template "content" .}}{{.Data.footer}}»`:    ".Data.footer is missing",
		`«text:{{template "content" .}}{{.UnsubscribeURL}}»`: "a job without a category",
	} {
		set := load(t, "layout.tmpl", layout, "t/email.tmpl", "«subject:s»«body:Hi»")
		var cfg notifyq.ClientConfig
		set.Attach(&cfg)

		p := payload("t", "", `{}`)
		assert.ErrorContains(t, validate(&cfg, notifyq.Notification{Channel: "EMAIL", Payload: p}), want)
		assert.JSONEq(t, `{"subject":"s","body":"Hi"}`, send(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: p}))
	}
}

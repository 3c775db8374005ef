package templates_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/brand"
)

const brandFile = `{"name":"App","logoUrl":"https://app.example/l.png","color":"#ffee00","tenants":{"acme":{"name":"Acme <&>"}}}`

func TestALayoutHasTheBrandAButtonAndAnAutomaticText(t *testing.T) {
	t.Parallel()
	set := load(t,
		brand.FileName, brandFile,
		"layout.tmpl", `«autotext:on»«html:<h1>{{.Brand.Name}}</h1>{{template "content" .}}»«text:{{template "content" .}} -- {{.Brand.Name}}»`+
			`«button:<a href="{{.url}}" style="color:{{.brand.TextColor}}">{{.label}}</a>»`,
		"t/email.tmpl", `«subject:s»<p>Hi</p>{{template "button" dict "label" "Open" "url" .Data.url "brand" .Brand}}`,
	)

	d := notifyq.Delivery{Channel: "EMAIL", Payload: payload("t", "", `{"url":"https://a.example/"}`)}
	require.JSONEq(t, `{"subject":"s","text":"Hi\n\nOpen (https://a.example/) -- App",`+
		`"html":"<h1>App</h1><p>Hi</p><a href=\"https://a.example/\" style=\"color:#000000\">Open</a>"}`, send(t, set, d))

	d.Tenant = "acme"
	require.Contains(t, send(t, set, d), "<h1>Acme &lt;&amp;&gt;</h1>")
	require.Equal(t, brand.Brand{Name: "Acme <&>"}, brand.Of(t.Context(), set, "acme"), "fields are never merged")
}

package templates_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/templates"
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

func loadWithBrands(t *testing.T, find func(tenant string) (templates.Brand, error), pairs ...string) *templates.Set {
	t.Helper()
	set, err := templates.New(templates.Config{
		FS:     files(pairs...),
		Logger: slog.New(slog.DiscardHandler),
		Brand:  func(_ context.Context, tenant string) (templates.Brand, error) { return find(tenant) },
	})
	require.NoError(t, err)
	return set
}

// sendWithWarning returns the payload that Prepare makes, and the job's warning.
func sendWithWarning(t *testing.T, set *templates.Set, d notifyq.Delivery) (sent, warning string) {
	t.Helper()
	var warnings content.Warnings
	require.NoError(t, set.Prepare(warnings.In(t.Context()), &d))
	return string(d.Payload), warnings.String()
}

// findingsOf returns the warnings and errors of Check, one on each line.
func findingsOf(set *templates.Set) string {
	var lines []string
	for _, f := range set.Check() {
		if f.Severity > slog.LevelInfo {
			lines = append(lines, fmt.Sprint(f.Severity, " ", f.Message))
		}
	}
	return strings.Join(lines, "\n")
}

func TestTenantsWithTheSamePayloadGetTheirOwnBrands(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		version := 1
		find := func(tenant string) (templates.Brand, error) {
			return templates.Brand{Name: fmt.Sprint("brand-", tenant, version)}, nil
		}
		set := loadWithBrands(t, find,
			"layout.tmpl", `«autotext:on»«html:<p>{{.Brand.Name}}</p>{{template "content" .}}»«row:<p>{{.brand.Name}}</p>»`,
			"t/email.tmpl", `«subject:s»«html:{{range .Data.l}}{{template "row" dict "brand" $.Brand}}{{end}}{{range .Data.l}}{{.}}{{end}}»`,
		)

		p := payload("t", "", `{"l":[1,2]}`)
		for round := range 6 { // a payload is shared once it has been repeated
			if round == 3 {
				time.Sleep(time.Minute)
				version++
			}

			for _, tenant := range []string{"a", "b", ""} {
				for _, d := range []notifyq.Delivery{{Channel: "EMAIL", Payload: p}, *digest("EMAIL", p, p)} {
					d.Tenant = tenant
					got := send(t, set, d)
					require.GreaterOrEqual(t, strings.Count(got, "brand-"), 6)
					require.Equal(t, strings.Count(got, "brand-"), strings.Count(got, fmt.Sprint("brand-", tenant, version)), got)
				}
			}
		}
	})
}

func TestOnlySendingAndRevealingCallTheBrandFunction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var asked []string
		set := loadWithBrands(t, func(tenant string) (templates.Brand, error) {
			asked = append(asked, tenant)
			return templates.Brand{Name: "Own"}, nil
		}, brand.FileName, brandFile, "t/sms.tmpl", `From {{.Brand.Name}}`, "other/sms.tmpl", `Hi`)

		p := payload("t", "", `{}`)
		for tenant, want := range map[string]string{"acme": "Acme <&>", "b": "App"} {
			got, err := set.Render(notifyq.Notification{Tenant: tenant, Channel: "SMS", Payload: p, Digest: &notifyq.Digest{}})
			require.NoError(t, err)
			require.JSONEq(t, `{"text":"From `+want+`"}`, string(got))
		}

		require.Empty(t, findingsOf(set))
		_, previewed, err := core.Of(set).Preview("t/sms.tmpl", false)
		require.NoError(t, err)
		require.JSONEq(t, `{"text":"From App"}`, string(previewed))

		send(t, set, notifyq.Delivery{Channel: "SMS", Payload: payload("other", "", `{}`)})
		require.Empty(t, asked)

		job := &core.TemplateJob{Tenant: "acme", Channel: "SMS", Payload: p}
		revealed, _, err := core.Of(set).Display(t.Context(), job)
		require.NoError(t, err)
		require.JSONEq(t, `{"text":"From Own"}`, string(revealed))
		require.Equal(t, []string{"acme"}, asked)
	})
}

func TestNoBrandStopsALoginCode(t *testing.T) {
	t.Parallel()
	long := templates.Brand{Name: strings.Repeat("n", 200), Footer: strings.Repeat("f", 1000)}
	for name, c := range map[string]struct {
		source  string
		brand   templates.Brand
		err     error
		warning string
	}{
		"an error":         {source: `{{.Brand.Name}}`, brand: long, err: errors.New("down"), warning: "returned an error"},
		"an invalid field": {source: `{{.Brand.Name}}`, brand: templates.Brand{Name: "a\nb"}, warning: "its Name must not"},
		"too long":         {source: `{{.Brand.Footer}}{{.Brand.Footer}}`, brand: long, warning: "would be too long"},
		"a long subject":   {source: `«subject:{{.Brand.Name}}{{.Brand.Footer}}»`, brand: long, warning: "would be too long"},
		"a broken branch":  {source: `{{if .Brand.Name}}{{.Data.x}}{{end}}`, brand: long, warning: ".Data.x is missing"},
	} {
		synctest.Test(t, func(t *testing.T) {
			find := func(string) (templates.Brand, error) { return c.brand, c.err }
			set := loadWithBrands(t, find, brand.FileName, brandFile, "t/sms.tmpl", "Code 123456 "+c.source)

			got, warning := sendWithWarning(t, set, notifyq.Delivery{Channel: "SMS", Sensitive: true, Payload: payload("t", "", `{}`)})
			require.JSONEq(t, `{"text":"Code 123456"}`, got, name)
			require.Contains(t, warning, c.warning, name)
			require.NotContains(t, warning, "shortened", name)
		})
	}
}

func TestATemplateThatNeedsABrandGetsTheFilesIfTheFunctionFails(t *testing.T) {
	t.Parallel()
	down := func(string) (templates.Brand, error) { return templates.Brand{}, errors.New("down") }
	set := loadWithBrands(t, down, brand.FileName, brandFile, "t/sms.tmpl", `Code {{slice .Brand.Name 0 2}}`)

	for tenant, want := range map[string]string{"acme": "Code Ac", "other": "Code Ap"} {
		got, warning := sendWithWarning(t, set, notifyq.Delivery{Tenant: tenant, Channel: "SMS", Payload: payload("t", "", `{}`)})
		require.JSONEq(t, `{"text":"`+want+`"}`, got)
		require.Contains(t, warning, "the brand in notifyq-brand.json was used")
	}
}

func TestABrandIsEscapedAndShortenedLikeAVariable(t *testing.T) {
	t.Parallel()
	link := "https://a.example/" + strings.Repeat("p", 400)
	set := load(t,
		brand.FileName, `{"name":"{{unsubscribe_url}} <b>","logoUrl":"https://a.example/?{{unsubscribe_url}}","url":"`+link+`",`+
			`"footer":"`+strings.Repeat("word ", 199)+`"}`,
		"t/email.tmpl", `«subject:{{.Brand.Name}}»«text:{{.Brand.LogoURL}} {{.TextFromHTML}}»«html:<img src="{{.Brand.LogoURL}}">{{.Brand.Name}}»`,
		"t/sms.tmpl", `{{.Brand.Footer}} {{.Brand.Footer}} {{.Brand.URL}}`,
	)
	d := notifyq.Delivery{Channel: "EMAIL", Payload: payload("t", "", `{}`), UnsubscribeURL: optOut}
	got := send(t, set, d)
	require.NotContains(t, got, optOut)
	require.Contains(t, got, "&lt;b&gt;")

	d.Channel = "SMS"
	got = send(t, set, d)
	require.Contains(t, got, "... "+link+`"`)

	rendered, err := set.Render(notifyq.Notification{Channel: "SMS", Payload: payload("t", "", `{}`), Sensitive: true})
	require.ErrorContains(t, err, "never shortened", "without the brand, this message is empty: %s", rendered)
}

// unreadableBrand lists the brand file, but cannot open it.
type unreadableBrand struct{ fs.FS }

func (u unreadableBrand) Open(name string) (fs.File, error) {
	if name == brand.FileName {
		return nil, fs.ErrPermission
	}
	return u.FS.Open(name)
}

func TestABrokenBrandFileStopsNoMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fsys := files(brand.FileName, brandFile, "t/sms.tmpl", `Code {{.Brand.Name}}`)
		cfg := templates.Config{FS: fsys, Reload: true, Logger: slog.New(slog.DiscardHandler)}
		set, err := templates.New(cfg)
		require.NoError(t, err)

		d := notifyq.Delivery{Channel: "SMS", Payload: payload("t", "", `{}`)}
		for source, want := range map[string]string{`{"name":"New"}`: "Code New", `{"name":`: "Code"} {
			fsys[brand.FileName] = &fstest.MapFile{Data: []byte(source)}
			time.Sleep(time.Second)
			require.JSONEq(t, `{"text":"`+want+`"}`, send(t, set, d))
		}

		cfg.FS = unreadableBrand{fsys}
		set, err = templates.New(cfg)
		require.NoError(t, err)
		require.Equal(t, "ERROR notifyq-brand.json: is empty or cannot be read", findingsOf(set))
	})

	require.Equal(t, "App", brand.Of(t.Context(), load(t, brand.FileName, brandFile), "").Name, "pages need no template")
}

func TestCheckRefusesABrandFileOfWhichNothingApplies(t *testing.T) {
	t.Parallel()
	for _, source := range []string{`{"name":"App" "color":"#ffee00"}`, `{"name":"App","tenants":1}`} {
		require.Regexp(t, `^ERROR notifyq-brand.json:1`, findingsOf(load(t, brand.FileName, source)))
	}
}

func TestCheckCoversBrands(t *testing.T) {
	t.Parallel()
	got := findingsOf(load(t,
		brand.FileName, `{"name":"App","tenants":{"acme":{"color":"blue"}}}`,
		"t/"+brand.FileName, `{}`,
		"t/sms.tmpl", `{{slice .Brand.Name 0 1}}{{if false}}{{.Brand.Logo}}{{end}}`,
	))
	require.Contains(t, got, `WARN notifyq-brand.json:1: "tenants.acme.color" must have six`)
	require.Contains(t, got, `WARN t/notifyq-brand.json: is unused; did you mean notifyq-brand.json?`)
	require.Regexp(t, `ERROR t/sms.tmpl:.* \(with an empty brand\)`, got)
	require.Contains(t, got, "has no field Logo")
}

func TestASlowBrandLeavesTimeToRender(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var delay time.Duration
		set := loadWithBrands(t, func(string) (templates.Brand, error) {
			time.Sleep(delay)
			return templates.Brand{Name: "Acme"}, nil
		}, "t/sms.tmpl", `Code {{.Brand.Name}}`)

		d := notifyq.Delivery{Channel: "SMS", Sensitive: true, Payload: payload("t", "", `{}`)}
		send(t, set, d)
		time.Sleep(time.Minute)
		delay = time.Minute

		// A worker gives the hook the provider's timeout.
		var warnings content.Warnings
		ctx, cancel := context.WithTimeout(warnings.In(t.Context()), time.Second)
		defer cancel()

		require.NoError(t, set.Prepare(ctx, &d))
		expired := ctx.Err()
		time.Sleep(delay)

		require.NoError(t, expired)
		require.JSONEq(t, `{"text":"Code Acme"}`, string(d.Payload))
		require.Contains(t, warnings.String(), "last known brand")
	})
}

func TestSchedulingAcceptsAJobThatFailsOnlyWithItsBrand(t *testing.T) {
	t.Parallel()
	set := load(t,
		brand.FileName, `{"name":"Acme"}`,
		"t/email.tmpl", `«subject:s»«text:Code {{with .Brand.Name}}{{slice . 0 11}}{{end}}»`,
	)
	for range 2 { // the second result is cached
		require.Contains(t, warningAtScheduling(t, set, `{}`), "An empty brand is used, because of t/email.tmpl")
	}
	require.Contains(t, send(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: payload("t", "", `{}`)}), "Code")
}

func TestTheDefaultLanguageAlsoGetsAnEmptyBrand(t *testing.T) {
	t.Parallel()
	set := load(t, brand.FileName, brandFile, "t/sms.de.tmpl", `{{.Data.x}}`, "t/sms.tmpl", `Code {{if .Brand.Name}}{{.Data.x}}{{end}}`)
	require.JSONEq(t, `{"text":"Code"}`, send(t, set, notifyq.Delivery{Channel: "SMS", Payload: payload("t", "de", `{}`)}))
}

// warningAtScheduling returns the warning for a job of the template "t", which must be accepted.
func warningAtScheduling(t *testing.T, set *templates.Set, data string) string {
	t.Helper()
	var cfg notifyq.ClientConfig
	set.Attach(&cfg)

	warning := ""
	n := notifyq.Notification{Channel: "EMAIL", Category: "news", Payload: payload("t", "", data)}
	_, err := core.Of(&cfg).Render(n, nil, func(text string) { warning = text })
	require.NoError(t, err)
	return warning
}

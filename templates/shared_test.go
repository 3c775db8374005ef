package templates

import (
	"cmp"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"text/template/parse"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/content"
)

func newsletterSet(t *testing.T, page string, funcs map[string]any) *Set {
	t.Helper()
	set, err := New(Config{Funcs: funcs, Logger: slog.New(slog.DiscardHandler), FS: fstest.MapFS{"t/email.tmpl": {Data: []byte(
		`{{define "subject"}}{{.User.Name}}{{end}}{{define "html"}}` + page + `{{end}}`)}}})
	require.NoError(t, err)
	return set
}

func newsletterFor(name string) []byte {
	list := strings.Repeat(`,{"text":"a < b","url":"javascript:x"}`, 200)[1:]
	return content.WithTemplate([]byte(`{}`), []byte(`{"name":"t","data":{"none":[],"list":[`+list+`]}}`), content.User{ID: name, Name: name})
}

// hold keeps the newsletter's variables decoded, as a job in flight does.
func hold(t *testing.T, set *Set) {
	t.Helper()
	m, _, _ := set.shared.parse("", newsletterFor(""), false)
	require.NotNil(t, m.shared)
	t.Cleanup(func() { runtime.KeepAlive(m) })
}

func TestSharingChangesNoUsersMail(t *testing.T) {
	t.Parallel()
	for page, funcs := range map[string]map[string]any{
		`{{.User.Name}}{{range $i, $a := .Data.list}}{{$i}}{{$a.text}}{{end}}{{range .Data.list}}$1{{break}}{{end}}`: nil,
		`{{range .Data.list}}{{$.User.Name}}{{end}}`:                                                                 nil,
		`{{range .Data.list}}{{if eq $.User.Name "ann"}}x{{end}}{{end}}`:                                             nil,
		`{{range .Data.list}}{{template "subject" $}}{{end}}`:                                                        nil,
		`{{$aé := .User.Name}}{{range $a := .Data.list}}{{$aé}}{{end}}`:                                              nil,
		`{{$a := 1}}{{range .Data.list}}{{$a = 2}}{{end}}{{$a}}`:                                                     nil,
		`{{$a := 1}}{{range $a = .Data.list}}{{end}}{{$a.text}}`:                                                     nil,
		`{{range .Data.none}}{{else}}{{.User.Name}}{{end}}`:                                                          nil,
		`{{range .Data.none | or .Items}}{{.User.Name}}{{end}}`:                                                      nil,
		`{{range .Items}}{{.User.Name}}{{range .Data.list}}{{.text}}{{end}}{{end}}`:                                  nil,
		`{{range .Data.list}}<a href="{{.url}}">a warning</a>{{end}}`:                                                nil,
		`{{sign (index .Data.list 0) .User.Name}}{{range .Data.list}}{{.text}}{{end}}`: {"sign": func(m map[string]any, name string) string {
			m["text"] = fmt.Sprint(m["text"], name)
			return ""
		}},
	} {
		set := newsletterSet(t, page, funcs)
		hold(t, set)
		render := func(name string, alone bool) string {
			d := notifyq.Delivery{Channel: "EMAIL", Payload: newsletterFor(name), Sensitive: alone}
			p, err := set.prepare(&d, nil, nil)
			assert.NoError(t, err, page)
			return fmt.Sprint(string(d.Payload), p.notes)
		}
		render("ann", false)
		var all sync.WaitGroup
		for _, name := range []string{"ann", "ben", `,"user":{`} {
			all.Go(func() { assert.Equal(t, render(name, true), render(name, false), page) })
		}
		all.Wait()
	}
}

func TestANewslettersArticlesAreRenderedOnce(t *testing.T) { //nolint:paralleltest // it counts allocations
	set, payload := newsletterSet(t, `{{.User.Name}}{{range .Data.list}}<p>{{.text}}</p>{{end}}`, nil), newsletterFor("ann")
	hold(t, set)
	require.Less(t, testing.AllocsPerRun(20, func() {
		require.NoError(t, set.Prepare(t.Context(), &notifyq.Delivery{Channel: "EMAIL", Payload: payload}))
	}), 200.0, "fewer than there are articles")
}

func TestVariablesAreSharedOnlyByATenantsJobsInFlight(t *testing.T) {
	t.Parallel()
	set := newsletterSet(t, "x", nil)
	entry := func(tenant, name string, sensitive bool) *sharedPayload {
		m, _, err := set.shared.parse(tenant, newsletterFor(name), sensitive)
		require.NoError(t, err)
		return m.shared
	}
	first := entry("a", "ann", false)
	require.Same(t, first, entry("a", "ben", false))
	require.NotSame(t, first, entry("b", "ann", false))
	require.Nil(t, entry("a", "ann", true))
	unused := weak.Make(entry("c", "ann", false))
	runtime.GC()
	require.Nil(t, unused.Value())

	_, err := set.Render(notifyq.Notification{Channel: "EMAIL", Payload: newsletterFor("ann"), Sensitive: true})
	require.NoError(t, err)
	require.Empty(t, set.library.cache.entries)
}

// FuzzSharedPayloads parses two payloads with the same start.
func FuzzSharedPayloads(f *testing.F) {
	f.Add(`,"user":{"id":"a"}}}`, `,"user":{"name":"b"}}}`)
	f.Add(`,"user":{"id":"a"}}}`, `,"user":{"id":1}}}`)
	f.Add(`,"user":{"id":"a"}}}`, ``)
	f.Add(`},"data":{"a":1,"user":{"id":"a"}}}`, `},"data":{"a":1,"user":{"id":"b"}}}`)
	f.Fuzz(func(t *testing.T, a, b string) {
		start := `{"$notifyqTemplate":{"name":"t","data":{"a":"` + strings.Repeat("a", minSharedBytes) + `"}`
		describe := func(m templated, isTemplate bool, err error) string {
			return fmt.Sprint(isTemplate, cmp.Or[any](err, fmt.Sprint(m.name, m.locale, m.user, m.lenient, m.kept, m.variables(false))))
		}
		var s sharedPayloads
		first, _, _ := s.parse("", []byte(start+a), false)
		require.Equal(t, describe(parseAny([]byte(start+b))), describe(s.parse("", []byte(start+b), false)))
		runtime.KeepAlive(first)
	})
}

func FuzzElementText(f *testing.F) {
	f.Add("\x00\t\n !\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~é\xff\ufdd0")
	f.Fuzz(func(t *testing.T, s string) {
		got, err := elementText("", s)
		require.NoError(t, err)
		require.Equal(t, stockText(s), got)
	})
}

// text/template prints statements in its errors.
func TestASharedLoopCanBePrinted(t *testing.T) {
	t.Parallel()
	parsed, err := parse.Parse("t", `{{range .Data.items | guard}}x{{end}}`, "", "", map[string]any{"guard": fmt.Sprint})
	require.NoError(t, err)
	shareLoops(parsed["t"].Root)
	require.Regexp(t, `^{{if _startLoop "\w+" \.}}{{range .*}}x{{end}}{{_endLoop "\w+" \.}}{{end}}$`, parsed["t"].Root.String())
}

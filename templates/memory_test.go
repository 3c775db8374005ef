package templates_test

import (
	"fmt"
	"os"
	"runtime"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

func liveHeapBytes() int {
	runtime.GC()
	runtime.GC() // the first leaves the contents of each sync.Pool
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// It is not parallel, because the heap belongs to the whole process.
func TestMemoryOfAnEmailTemplate(t *testing.T) {
	const (
		count    = 10
		maxBytes = 75_000 // the garbage collector's headroom doubles it
		starter  = "../internal/starter/templates/"
	)
	layout, err := os.ReadFile(starter + "layout.tmpl")
	require.NoError(t, err)
	email, err := os.ReadFile(starter + "mention/email.tmpl")
	require.NoError(t, err)

	heapWith := func(emails int) int {
		files := fstest.MapFS{"layout.tmpl": {Data: layout}}
		for i := range emails {
			files[fmt.Sprintf("t%d/email.tmpl", i)] = &fstest.MapFile{Data: email}
		}

		set, err := templates.New(templates.Config{FS: files})
		require.NoError(t, err)
		defer runtime.KeepAlive(set)
		return liveHeapBytes()
	}

	base := heapWith(1)
	each := (heapWith(1+count) - base) / count
	t.Logf("%d bytes for each template", each)
	require.Less(t, each, maxBytes)
}

func TestAPartHasEveryDefinitionThatItCanReach(t *testing.T) {
	t.Parallel()
	set := load(t,
		"layout.tmpl", `«html:{{block "top" .}}default{{end}}{{template "content" .}}{{block "end" .}}<i>{{template "value" .}}</i>{{end}}»`+
			`«text:{{template "top" .}} {{template "content" .}}»`+
			`«value:{{.Data.v}}»«other:other»`+
			`«odd:{{if .}}o{{template "even" slice . 1}}{{end}}»«even:{{if .}}e{{template "odd" slice . 1}}{{end}}»`,
		"t/email.tmpl", `«top:{{template "other"}}»`+
			`«subject:{{if not .Data.v}}-{{else}}{{with .Data.list}}{{template "odd" .}}{{end}}{{end}}»`+
			`«text:{{range .Data.list}}{{template "value" $}}{{end}} {{template "subject" .}}»`+
			`«html:<a href="/?q={{template "value" .}}" title="{{template "value" .}}">{{template "odd" .Data.list}}</a>»`,
	)

	m := sendMail(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: payload("t", "", `{"v":"<","list":[1,2,3]}`)})
	require.Equal(t, mailParts{
		Subject: "oeo",
		Text:    "other <<< oeo",
		HTML:    `other<a href="/?q=%3c" title="&lt;">oeo</a><i>&lt;</i>`,
	}, m)
}

func TestFilesEscapeTheSameStatementForTheirOwnContexts(t *testing.T) {
	t.Parallel()
	set := load(t,
		"layout.tmpl", `«html:{{template "content" .}}{{block "start" .}}{{end}}{{.Data.v}}{{block "end" .}}{{end}}»`,
		"element/email.tmpl", `«subject:s»«html:<p>»`,
		"query/email.tmpl", `«subject:s»«html:<p>»«start:<a href="/?q=»«end:">a</a>»`,
		"script/email.tmpl", `«subject:s»«html:<p>»«start:<script>f(»«end:)</script>»`,
	)

	for name, want := range map[string]string{
		"element": `<p>&lt;`,
		"query":   `<p><a href="/?q=%3c">a</a>`,
		"script":  `<p><script>f("\u003c")</script>`,
	} {
		m := sendMail(t, set, notifyq.Delivery{Channel: "EMAIL", Payload: payload(name, "", `{"v":"<"}`)})
		require.Equal(t, want, m.HTML, name)
	}
}

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestTemplatesCheck(t *testing.T) {
	t.Parallel()
	dir, api := t.TempDir(), newFake(t, nil)
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"good/a/sms.tmpl":       {Data: []byte("Hi")},
		"good/a/sms.de.tmpl":    {Data: []byte("Hallo")},
		"good/a/sample.json":    {Data: []byte("{}")},
		"warning/a/push.tmpl":   {Data: []byte("Hi")},
		"warning/a/email.html":  {},
		"error/a/push.tmpl":     {Data: []byte("{{.Data.x}}")},
		"broken/a/push.tmpl":    {Data: []byte("\n{{")},
		"several/layout.tmpl":   {Data: []byte("{{if 1}}")},
		"several/a/push.tmpl":   {Data: []byte("{{")},
		"several/a/sample.json": {Data: []byte("{")},
		"several/b/push.tmpl":   {Data: []byte("{{.Data.x}}")},
		"link/a/email.tmpl":     {Data: []byte(`{{define "subject"}}Hi{{end}}{{define "html"}}<a href="{{.Data.url}}">Open</a>{{end}}`)},
		"link/a/sample.json":    {Data: []byte(`{"url":"shop://orders/7"}`)},
		"sms.json":              {Data: []byte(`{"a": {"via": [{"channel": "SMS"}], "policy": {"unsubscribe": true}}}`)},
		"push.json":             {Data: []byte(`{"a": {"via": [{"channel": "PUSH"}]}}`)},
		"empty/README.md":       {},
	}))
	for _, c := range []struct {
		environ, args, want string
		code                int
	}{
		{"NOTIFYQ_URL=unused", "check DIR/good", `INFO  a/sms.tmpl: is 1 SMS segment in GSM-7\nOK: .*good has 0 errors and 0 warnings.\n$`, exitDone},
		{"TEMPLATES_DIR=DIR/warning", "check", `WARN  a/email.html: is unused`, exitDone},
		{"TEMPLATES_DIR=DIR/good", "check DIR/warning -strict", `has 0 errors and 1 warning\n$`, exitFailed},
		{"", "check DIR/error", `ERROR a/push.tmpl:1:7: .Data.x is missing`, exitFailed},
		{"", "check DIR/broken -o json", `^{"file":"a/push.tmpl","severity":"ERROR","message":"a/push.tmpl:2: [^\n]*"}\nnotifyq templates: `, exitFailed},
		{"", "check DIR/several", `(?s)a/push.tmpl:1: .*a/sample.json:1: .*b/push.tmpl:1:.*layout.tmpl:1: .*has 4 errors`, exitFailed},
		{"", "check DIR/good -o json", `^({.*}\n){2}$`, exitDone},
		{"", "check DIR/empty -o json", `"file":"".*found no templates`, exitFailed},
		{"", "check DIR/good/a", `must be in a directory`, exitFailed},
		{"", "check DIR/none", `none is not a readable directory`, exitFailed},
		{"TEMPLATES_LOCALE=de", "check DIR/good", `WARN  a/sms.tmpl: is unused`, exitDone},
		{"", "check -strict DIR/link", `WARN  a/email.tmpl`, exitFailed},
		{"TEMPLATES_URL_SCHEMES=app,Shop", "check -strict DIR/link", `^OK`, exitDone},
		{"TEMPLATES_URL_SCHEMES=javascript", "check DIR/good", `TEMPLATES_URL_SCHEMES must`, exitUsage},
		{"TEMPLATES_LOCALE=de.UTF-8", "check DIR/good", `TEMPLATES_LOCALE must`, exitUsage},
		{"", "check", `set TEMPLATES_DIR`, exitUsage},
		{"", "check DIR/good -categories DIR/sms.json", `OK: .*good with .*sms.json has 0 errors`, exitDone},
		{"CATEGORIES_FILE=DIR/push.json", "check DIR/good", `ERROR .*push.json:1:2: a.policy is required.*\nERROR .* a/push.tmpl`, exitFailed},
		{"CHANNELS=EMAIL", "check -categories DIR/sms.json", `ERROR .*sms.json:1:17: a.via\[0\].channel .*: EMAIL\n`, exitFailed},
		{"", "check -categories DIR/sms.json", `INFO .*not compared with templates.*\nOK`, exitDone},
		{"", "check DIR/good -categories DIR/none.json -o json", `"file":".*none.json","severity":"ERROR"`, exitFailed},
		{"", "DIR/good", `expected check`, exitUsage},
	} {
		args := strings.Fields("templates " + c.args)
		for i := range args {
			args[i] = strings.Replace(args[i], "DIR/", dir+"/", 1)
		}
		got := api.call(t, Program{Args: args, Environ: []string{strings.Replace(c.environ, "DIR/", dir+"/", 1)}})
		require.Regexp(t, c.want, got.out+got.err, c.args)
		require.Equal(t, c.code, got.code, c.args)
	}
	require.Empty(t, api.requests())
}

func TestTemplatesInitPassesTheStrictCheck(t *testing.T) {
	t.Parallel()
	api := newFake(t, nil)
	dir := filepath.Join(t.TempDir(), "my app", "templates")

	for _, args := range [][]string{{}, {""}, {dir, dir}, {dir, "-strict"}, {dir, "-categories", "a.json"}} {
		got := api.run(t, append([]string{"templates", "init"}, args...)...)
		require.Equal(t, exitUsage, got.code, args)
		require.NoDirExists(t, dir)
	}

	got := api.run(t, "templates", "init", dir)
	require.Equal(t, exitDone, got.code, got.err)
	require.Contains(t, got.out, "\n  welcome/email.tmpl\n")
	require.Contains(t, got.out, "TEMPLATES_DIR='"+dir+"' go run github.com/notifyq/notifyq/cmd/notifyq-api@latest -dev\n")

	got = api.run(t, "templates", "check", "-strict", dir)
	require.Equal(t, "OK: "+dir+" has 0 errors and 0 warnings.\n", got.out+got.err)

	got = api.run(t, "templates", "check", "-strict", dir, "-categories", filepath.Join(dir, "categories.json"))
	require.Equal(t, exitDone, got.code, got.out+got.err)

	got = api.run(t, "templates", "init", dir)
	require.Equal(t, exitFailed, got.code)
	require.Contains(t, got.err, "already has templates")

	got = api.run(t, "templates", "init", t.TempDir(), "-o", "json")
	require.Regexp(t, `^{"directory":".+","files":\["categories.json","layout.tmpl",.+\]}\n$`, got.out)
	require.Empty(t, api.requests())
}

package templates

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/core"
)

// Sent jobs store the version, so neither a release of notifyq nor one of Go may change it.
func TestVersionsAreStable(t *testing.T) {
	t.Parallel()
	set, err := New(Config{FS: fstest.MapFS{"a/sms.tmpl": {Data: []byte(`{{/* comment */}}Hi {{ with .User.ID }}{{ . }}{{ end }}`)}}})
	require.NoError(t, err)
	_, version, err := set.display(t.Context(), &core.TemplateJob{Channel: "SMS", Payload: []byte(`{"$notifyqTemplate":{"name":"a"}}`)})
	require.NoError(t, err)
	require.Equal(t, "d216e057935c", version)
}

func TestVersionsOfEveryKindOfStatementAreStable(t *testing.T) {
	t.Parallel()
	const name = `"` + "\U0001fae9" + `"` // new in Unicode 16
	set, err := New(Config{FS: fstest.MapFS{"a/sms.tmpl": {Data: []byte(`{{define ` + name + `}}{{if .}}` + name + `{{end}}{{end}}
		{{- range $i := 2}}{{if $i}}{{break}}{{else if false}}{{continue}}{{else}}{{template ` + name + ` (print 'a' "b")}}{{end}}{{end}}`)}}})
	require.NoError(t, err)
	_, version, err := set.display(t.Context(), &core.TemplateJob{Channel: "SMS", Payload: []byte(`{"$notifyqTemplate":{"name":"a"}}`)})
	require.NoError(t, err)
	require.Equal(t, "2292a69a5d31", version)
}

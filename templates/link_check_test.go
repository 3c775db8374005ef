package templates

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/starter"
)

func TestUsualTemplatesNeedNoSearchOfTheirLinks(t *testing.T) {
	t.Parallel()
	for page, searched := range map[string]bool{
		`<a href="{{.Data.url}}">{{.Data.url}}</a> {{.Data.a}}?`:                      false,
		`<a href="{{.Data.url}}/c?a={{.Data.a}}{{with .Data.b}}&b={{.}}{{end}}">`:     false,
		`{{$u := print .Data.url "?a=" (urlquery .Data.a)}}<a href="{{$u}}">{{$u}}`:   false,
		`{{printf "%s?a=%s" .Data.url (.Data.a | urlquery)}} ?a={{urlquery .Data.a}}`: false,
		`{{range .Data.list}}{{.}}{{end}}`:                                            true,
		`{{.Data.url}}{{if .Data.a}} {{end}}{{.Data.b}}`:                              true,
		`<a href="{{.Data.url}}&a={{.Data.a}}">`:                                      true,
	} {
		set, err := htmlSet(page)
		require.NoError(t, err)
		assert.Equal(t, searched, set.library.files["t/email"].joins.found, page)
	}

	set, err := New(Config{FS: starter.FS})
	require.NoError(t, err)
	for _, key := range []string{"welcome/email", "login-code/email", "mention/email", "mention/inbox"} {
		assert.False(t, set.library.files[key].joins.found, key)
	}
}

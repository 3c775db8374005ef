package settings

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTemplateSettings(t *testing.T) {
	t.Parallel()
	load := func(environ ...string) (Settings, error) {
		return Load(append(environ, databaseEnv), Options{Role: RoleAPI})
	}
	s, err := load("TEMPLATES_DIR=/a", "TEMPLATES_LOCALE=de-CH", "TEMPLATES_URL_SCHEMES=Shop, my-app,")
	require.NoError(t, err)
	require.Empty(t, s.Warnings)
	require.Equal(t, "de-CH", s.Templates().Locale)
	require.Equal(t, []string{"my-app", "shop"}, s.Templates().URLSchemes)

	s, err = load("TEMPLATES_LOCALE=de", "TEMPLATES_URL_SCHEMES=shop")
	require.NoError(t, err)
	require.Equal(t, []string{
		"TEMPLATES_LOCALE is ignored because TEMPLATES_DIR is not set", "TEMPLATES_URL_SCHEMES is ignored because TEMPLATES_DIR is not set",
	}, s.Warnings)
}

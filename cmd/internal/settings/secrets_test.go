package settings

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

func secretFile(t *testing.T, contents string) string {
	path := filepath.Join(t.TempDir(), "canary")
	require.NoError(t, os.WriteFile(path, []byte(contents), 0o600))
	return path
}

// requireSameInEveryForm loads environ with the given setting quoted, padded and, if it is secret, in a file.
func requireSameInEveryForm(t *testing.T, role Role, name, value string, isSecret bool, environ ...string) {
	t.Helper()
	load := func(entries ...string) Settings {
		s, err := Load(append(entries, environ...), Options{Role: role})
		require.NoError(t, err, name)
		return s
	}
	want := load(name + "=" + value)
	for _, text := range []string{`"` + value + `"`, "'" + value + "'\n", "\ufeff" + value + "\r\n", " " + value + " "} {
		require.Equal(t, want, load(name+"="+text), name)
		if isSecret {
			require.Equal(t, want, load(name+"=", name+"_FILE="+secretFile(t, text)), name)
		}
	}
}

func TestSecretsMayBeQuotedPaddedOrInFiles(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]string{
		"DATABASE_URL": "host=h password='a b'", "DATABASE_READ_URL": "postgres://r/db", "API_KEYS": key, "SMTP_URL": "smtp://u:p@h",
		"SMTP_REFRESH_TOKEN": "0123456789abcdef", "PROVIDER_URL": "https://h/p", "PROVIDER_PROXY_URL": "http://u:p@h:3128",
		"WEBHOOK_URL": "https://h/w", "WEBHOOK_SECRET": secret,
	} {
		requireSameInEveryForm(t, RoleAPI, name, value, true, databaseEnv)
	}
	for _, v := range vendors.All() {
		environ := []string{databaseEnv, "PROVIDER=" + v.Name, "CHANNELS=" + string(v.Channel)}
		for _, s := range v.Settings {
			environ = append(environ, s.Name+"="+s.Valid())
		}
		for _, s := range v.Settings {
			requireSameInEveryForm(t, RoleWorker, s.Name, s.Valid(), s.Secret, environ...)
		}
	}
}

func TestListFilesMayHaveOneEntryPerLine(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{
		databaseEnv, "API_KEYS_FILE=" + secretFile(t, key+"\r\n\r\nx"+key+",\ny"+key), "WEBHOOK_SECRET_FILE=" + secretFile(t, secret+"\n"+other),
	}, Options{Role: RoleAPI})
	require.NoError(t, err)
	require.Len(t, s.APIKeys, 3)
	require.Equal(t, []string{secret, other}, s.WebhookSecrets)
}

func TestUnusableSecretFileIsAnError(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		filepath.Join(t.TempDir(), "canary"): "no such file", t.TempDir(): "cannot read the file", secretFile(t, "\n"): "the file is empty",
		secretFile(t, strings.Repeat("x", 1<<20+1)): "the file is larger than 1 MiB",
	} {
		_, err := Load([]string{"DATABASE_URL_FILE=" + path}, Options{Role: RoleAPI})
		require.EqualError(t, err, "DATABASE_URL_FILE: "+want)
	}
}

func TestIgnoredFileVariablesAreReported(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{databaseEnv, "DATABASE_URL_FILE=x", "SMPT_URL_FILE=x"}, Options{Role: RoleAPI})
	require.NoError(t, err)
	require.Equal(t, []string{
		"DATABASE_URL_FILE is ignored because DATABASE_URL is set", "unknown environment variable SMPT_URL_FILE; did you mean SMTP_URL_FILE?",
	}, s.Warnings)
}

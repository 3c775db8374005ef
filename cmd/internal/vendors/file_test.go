package vendors

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A key arrives as a file, or as text that was mangled on its way into the environment.
func TestKeysComeFromFilesAndFromText(t *testing.T) {
	t.Parallel()
	pretty := strings.NewReplacer("{", "{\n  ", `",`, "\",\n  ", "}", "\n}\n").Replace(sampleAccount())
	texts := map[string][]string{
		"FCM_SERVICE_ACCOUNT": {
			sampleAccount(), pretty, "\n" + pretty, strings.ReplaceAll(pretty, "\n", "\r\n"),
			strings.ReplaceAll(pretty, "\n", `\n`),                  // everything on one line
			strings.ReplaceAll(pretty, `\n`, "\n"),                  // a tool expanded \n in the key
			strings.ReplaceAll(sampleAccount(), `\n`, "\r\n") + " ", // on Windows
		},
		"APNS_KEY": {
			sampleKey(), strings.ReplaceAll(sampleKey(), "\n", `\n`), strings.TrimSpace(sampleKey()), strings.ReplaceAll(sampleKey(), "\n", "\r\n"),
			strings.ReplaceAll(sampleKey(), "\n", "\r"),
		},
	}
	for _, v := range All() {
		for _, s := range v.Settings {
			require.Equal(t, s.Open != nil, len(texts[s.Name]) > 0, s.Name)
			for _, text := range texts[s.Name] {
				path := filepath.Join(t.TempDir(), "key")
				require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
				for _, given := range []string{text, path} {
					value, err := v.Read(s, given)
					require.NoError(t, err, "%s=%q", s.Name, text)
					require.NotEqual(t, path, value, "the file is read once")
				}
			}
		}
	}
}

func TestInvalidKeyFileErrorOmitsPathAndContent(t *testing.T) {
	t.Parallel()
	folder := filepath.Join(t.TempDir(), "canary")
	require.NoError(t, os.Mkdir(folder, 0o700))
	wrong := filepath.Join(folder, "wrong")
	require.NoError(t, os.WriteFile(wrong, []byte("canary"), 0o600))
	apple := Find("apns")
	for given, rule := range map[string]string{
		filepath.Join(folder, "x"): "must be a file path, or file contents beginning with -----BEGIN; no such file",
		folder:                     "must be a file path, or file contents beginning with -----BEGIN; cannot read the file",
		"canary\x00":               "must be a file path, or file contents beginning with -----BEGIN; cannot read the file",
		wrong:                      "must be a PEM-encoded private key",
		"-----BEGIN canary":        "must be a PEM-encoded private key",
	} {
		_, err := apple.Read(apple.Settings[0], given)
		require.EqualError(t, err, rule)
	}
}

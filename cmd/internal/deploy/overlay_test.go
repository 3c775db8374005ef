package deploy_test

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
)

// patchedEnvironment returns a Deployment's variables after the example overlay's patches.
func patchedEnvironment(t *testing.T, deployment string, patches ...string) map[string]string {
	t.Helper()
	name := "Deployment/" + deployment
	env := environment(t, manifests(t)[name].Spec.Template.Spec.Containers[0])

	for _, file := range patches {
		patch := manifestsIn(t, "examples/kubernetes/"+file)[name]
		maps.Copy(env, environment(t, patch.Spec.Template.Spec.Containers[0]))
	}
	return env
}

// Health reports settings_differ otherwise, once a worker has applied a notice from SQL.
func TestOverlayWithUsersGivesWorkersTheAPIsSettings(t *testing.T) {
	t.Parallel()
	apiEnv := patchedEnvironment(t, "notifyq-api", "settings.yaml", "users.yaml")
	workerEnv := patchedEnvironment(t, "notifyq-worker", "settings.yaml", "users.yaml")
	load(t, settings.RoleAPI, apiEnv)
	load(t, settings.RoleWorker, workerEnv)

	require.Equal(t, "true", workerEnv["USERS"])
	for _, name := range []string{"USERS", "PUBLIC_URL", "PROVIDER", "RESTORE_EVENTS", "AMBIGUOUS_POLICY", "MAX_RETRIES"} {
		require.Equal(t, apiEnv[name], workerEnv[name], name)
	}
}

// A mail server can accept a message after a short timeout, and the retry then sends a duplicate.
func TestOverlaysProviderKeepsItsDefaultTimeout(t *testing.T) {
	t.Parallel()
	env := patchedEnvironment(t, "notifyq-worker", "settings.yaml")
	require.Equal(t, time.Minute, load(t, settings.RoleWorker, env).ProviderTimeout)

	env["PROVIDER"] = "smtp"
	env["CHANNELS"] = "EMAIL"
	env["SMTP_URL"] = "smtp://mail.shop.example:587"
	env["SMTP_FROM"] = "no-reply@shop.example"
	require.Equal(t, 10*time.Minute, load(t, settings.RoleWorker, env).ProviderTimeout)
}

func TestSecretsAreWrittenOnceAndIgnoredByGit(t *testing.T) {
	t.Parallel()
	_, block, found := strings.Cut(read(t, "deploy/README.md"), "<!-- secrets -->\n```sh\n")
	require.True(t, found)
	block, _, _ = strings.Cut(block, "```")

	dir := t.TempDir()
	run := func(script string) (string, error) {
		// The fake openssl prints another key in each shell.
		shell := exec.CommandContext(t.Context(), "sh", "-c", "openssl() { echo $$; }\n"+script)
		shell.Dir = dir
		shell.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}

		output, err := shell.CombinedOutput()
		return string(output), err
	}

	output, err := run(block + "git init -q && git status --porcelain")
	require.NoError(t, err, output)
	require.Empty(t, output, "Git would commit these files")

	keys := filepath.Join(dir, "secrets", "api.env")
	first, err := os.ReadFile(keys)
	require.NoError(t, err)

	_, err = run(block)
	require.Error(t, err)

	second, err := os.ReadFile(keys)
	require.NoError(t, err)
	require.Equal(t, string(first), string(second))
}

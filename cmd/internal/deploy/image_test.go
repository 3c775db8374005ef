package deploy_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// instructions are those of the Dockerfile, with continued lines joined.
func instructions(t *testing.T) []string {
	t.Helper()
	text := regexp.MustCompile(`(?m)^\s*#.*\n`).ReplaceAllString(read(t, "Dockerfile"), "")
	text = regexp.MustCompile(`\s*\\\n\s*`).ReplaceAllString(text, " ")
	var list []string
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" {
			list = append(list, line)
		}
	}
	return list
}

// last is the argument of the last instruction of a kind.
func last(t *testing.T, kind string) string {
	t.Helper()
	found := ""
	for _, line := range instructions(t) {
		if rest, ok := strings.CutPrefix(line, kind+" "); ok {
			found = rest
		}
	}
	require.NotEmpty(t, found, kind)
	return found
}

func TestImageIsStaticNonRootAndReceivesSignals(t *testing.T) {
	t.Parallel()
	require.Equal(t, "scratch", last(t, "FROM"))
	require.Regexp(t, `^[1-9]\d*:[1-9]\d*$`, last(t, "USER"))
	require.Equal(t, "SIGTERM", last(t, "STOPSIGNAL"))
	require.Equal(t, "3000", last(t, "EXPOSE"))
	require.Contains(t, strings.Join(instructions(t), "\n"), "COPY --from=build /etc/ssl/certs/ca-certificates.crt")

	build := last(t, "RUN")
	for _, flag := range []string{"CGO_ENABLED=0", "-trimpath", "./cmd/notifyq-api", "./cmd/notifyq-worker", "./cmd/notifyq"} {
		require.Contains(t, build, flag)
	}
	var command []string
	require.NoError(t, json.Unmarshal([]byte(last(t, "CMD")), &command), "the exec form, so that the binary gets the signal")
	roleOf(t, command)
	_, probe, _ := strings.Cut(last(t, "HEALTHCHECK"), " CMD ")
	require.NoError(t, json.Unmarshal([]byte(probe), &command), "the exec form, since there is no shell")
	require.Equal(t, []string{"/notifyq-api", "healthcheck", "/livez"}, command)
}

// The linker silently ignores a variable that does not exist.
func TestImageSetsTheVersionThatTheBinariesPrint(t *testing.T) {
	t.Parallel()
	flag := regexp.MustCompile(`-X github\.com/notifyq/notifyq/([a-z/]+)\.([a-zA-Z]+)=\$VERSION`)
	found := flag.FindStringSubmatch(last(t, "RUN"))
	require.Len(t, found, 3)
	entries, err := os.ReadDir("../../../" + found[1])
	require.NoError(t, err)
	declared := regexp.MustCompile(`(?m)^var ` + found[2] + ` string`)
	for _, entry := range entries {
		if name := entry.Name(); strings.HasSuffix(name, ".go") && declared.MatchString(read(t, found[1]+"/"+name)) {
			return
		}
	}
	t.Fatalf("%s declares no string variable %s", found[1], found[2])
}

func TestImageUsesTheModulesGoVersion(t *testing.T) {
	t.Parallel()
	wanted := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(read(t, "go.mod"))
	require.Len(t, wanted, 2)
	require.Contains(t, instructions(t), "ARG GO_VERSION="+wanted[1])
}

func TestImageIsBuiltWithoutSecretsAndHistory(t *testing.T) {
	t.Parallel()
	ignored := strings.Split(read(t, ".dockerignore"), "\n")
	for _, name := range []string{".git", ".env*", "**/.env*", "**/secrets"} {
		require.Contains(t, ignored, name)
	}
}

// linked applies a "go list" template to every package that the commands link on Linux.
func linked(t *testing.T, format string, commands ...string) []string {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", append([]string{"list", "-deps", "-f", format}, commands...)...)
	list.Dir = pathOf(".")
	list.Env = append(os.Environ(), "GOOS=linux", "CGO_ENABLED=0")

	output, err := list.Output()
	require.NoError(t, err)
	return strings.Fields(string(output))
}

// The image has no time zone files.
func TestEveryBinaryEmbedsTimeZones(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"./cmd/notifyq-api", "./cmd/notifyq-worker", "./cmd/notifyq"} {
		require.Contains(t, linked(t, "{{.ImportPath}}", command), "time/tzdata", command)
	}
}

func TestLicensesCoverEveryLinkedModule(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("needs a POSIX shell")
	}

	dir := t.TempDir()
	output, err := exec.CommandContext(t.Context(), "sh", pathOf(".ci/licenses"), dir, "linux").CombinedOutput()
	require.NoError(t, err, "%s", output)

	modules := linked(t, "{{with .Module}}{{.Path}}{{end}}", "./cmd/notifyq-api", "./cmd/notifyq-worker", "./cmd/notifyq")
	require.NotEmpty(t, modules)
	for _, module := range modules {
		require.DirExists(t, filepath.Join(dir, module))
	}

	require.FileExists(t, filepath.Join(dir, "go/LICENSE"))
	require.FileExists(t, filepath.Join(dir, "go/src/vendor/golang.org/x/text/LICENSE"))
	require.FileExists(t, filepath.Join(dir, "github.com/prometheus/client_golang/NOTICE"))
	require.FileExists(t, filepath.Join(dir, "github.com/klauspost/compress/internal/snapref/LICENSE"))
}

func TestImageAndArchivesIncludeTheLicenses(t *testing.T) {
	t.Parallel()
	require.Contains(t, last(t, "RUN"), ".ci/licenses /out/licenses")
	require.Contains(t, strings.Split(read(t, ".dockerignore"), "\n"), "!.ci/licenses")
	require.Contains(t, instructions(t), "COPY licenses /out/licenses")

	var release struct {
		Before   struct{ Hooks []string }
		Archives []struct{ Files []string }
		Dockers  []struct {
			ExtraFiles []string `yaml:"extra_files"`
		}
	}
	require.NoError(t, yaml.Unmarshal([]byte(read(t, ".ci/goreleaser.yaml")), &release))
	require.Contains(t, release.Before.Hooks, ".ci/licenses licenses linux darwin windows")
	require.Contains(t, release.Archives[0].Files, "licenses")
	for _, image := range release.Dockers {
		require.Contains(t, image.ExtraFiles, "licenses")
	}
}

func TestPodmanExampleHasTheFlagsThatItNeeds(t *testing.T) {
	t.Parallel()
	example := regexp.MustCompile(`(?m)^podman build .*`).FindString(read(t, "deploy/README.md"))
	require.Contains(t, example, "--format docker")
	require.Contains(t, example, "--build-arg BINARIES=source")
}

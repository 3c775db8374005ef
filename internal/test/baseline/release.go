// Package baseline compares the checkout with the user docs of the latest release, which it reads from the Git history. See
// testdata/released/README.md.
package baseline

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// ErrNoCommit means that the checkout lacks the release's commit, as a source archive or a shallow clone does.
var ErrNoCommit = errors.New("the release's commit is missing; run git fetch --unshallow")

// A Release is a released version and its files.
type Release struct {
	Version string
	Files   map[string]string // by path
}

// Latest reads the latest release of the checkout at root.
func Latest(ctx context.Context, root string) (*Release, error) {
	list, err := os.ReadFile(filepath.Join(root, "testdata/released/releases"))
	if err != nil {
		return nil, err
	}

	lines := strings.Split(strings.TrimSpace(string(list)), "\n")
	var version, commit string
	if _, err := fmt.Sscan(lines[len(lines)-1], &version, &commit); err != nil {
		return nil, fmt.Errorf("read the last line of releases: %w", err)
	}

	if _, err := run(ctx, root, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoCommit, err)
	}
	archive, err := run(ctx, root, "git", "archive", commit, "*.go", "*.md", "*go.mod", "*go.sum", "examples")
	if err != nil {
		return nil, err
	}

	files, err := untar(archive)
	if err != nil {
		return nil, err
	}
	return &Release{Version: version, Files: files}, nil
}

func untar(archive []byte) (map[string]string, error) {
	files := map[string]string{}
	reader := tar.NewReader(bytes.NewReader(archive))
	for {
		header, err := reader.Next()
		if errors.Is(err, io.EOF) {
			return files, nil
		}
		if err != nil {
			return nil, err
		}
		if header.Typeflag != tar.TypeReg {
			continue
		}

		text, err := io.ReadAll(reader)
		if err != nil {
			return nil, err
		}
		files[header.Name] = string(text)
	}
}

// run returns a command's standard output.
func run(ctx context.Context, dir, name string, args ...string) ([]byte, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	cmd.Stderr = &stderr

	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", name, args[0], err, stderr.String())
	}
	return output, nil
}

var (
	manualPage  = regexp.MustCompile(`^(README|deploy/README|docs/.+)\.md$`)
	exampleFile = regexp.MustCompile(`^examples/|(^|/)example\w*_test\.go$`)
	privateFile = regexp.MustCompile(`(^|/)(internal|testdata|\.\w+)/`)
	exampleFunc = regexp.MustCompile(`(?ms)^func Example\w*\(\) {$.*?^}$`)
)

func isManualPage(path string) bool {
	return manualPage.MatchString(path) && !strings.HasPrefix(path, "docs/contributing/")
}

// userDocs returns the part of a file that is written for users, which is empty for most files.
func (r *Release) userDocs(path string) string {
	text := r.Files[path]
	switch {
	case isManualPage(path):
		return text
	case privateFile.MatchString(path):
		return ""
	case exampleFile.MatchString(path):
		return text
	case strings.HasSuffix(path, "_test.go"):
		return strings.Join(exampleFunc.FindAllString(text, -1), "\n")
	case strings.HasSuffix(path, ".go"):
		return overview(text)
	}
	return ""
}

// overview returns a Go file's package comment.
func overview(source string) string {
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.PackageClauseOnly|parser.ParseComments)
	if err != nil {
		return source // counting too much as documented is the safe mistake
	}
	return file.Doc.Text()
}

// oneLine replaces each run of white space with one space.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

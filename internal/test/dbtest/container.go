package dbtest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

// container returns the fallback that runs the server in Docker if no binaries are installed.
func container() devdb.Fallback {
	return devdb.Fallback{Name: "Docker", Start: startContainer}
}

func startContainer(ctx context.Context) (url string, stop func() error, err error) {
	// This also finds the repository from a nested module, through its replace directive.
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/notifyq/notifyq").Output()
	if err != nil {
		return "", nil, fmt.Errorf("find the notifyq module: %w", err)
	}

	args := []string{"run", "-buildvcs=false", ".", "-c", "synchronous_commit=off", "-c", "full_page_writes=off"}
	all := settings()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		args = append(args, "-c", name+"="+all[name])
	}

	cmd := exec.CommandContext(context.WithoutCancel(ctx), "go", args...)
	cmd.Dir = filepath.Join(strings.TrimSpace(string(root)), "internal", "test", "dbtest", "container")
	cmd.Env = append(cmd.Environ(), "GOWORK=off") // a developer's workspace may not list the program's module
	return startProgram(ctx, cmd)
}

// startProgram starts a program that prints a server's URL, and then runs until its standard input closes. It therefore also
// stops if this process is killed.
func startProgram(ctx context.Context, cmd *exec.Cmd) (url string, stop func() error, err error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return "", nil, err
	}

	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return "", nil, err
	}

	if err := cmd.Start(); err != nil {
		return "", nil, err
	}

	stop = func() error {
		_ = stdin.Close()
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
		}
		return nil
	}
	defer context.AfterFunc(ctx, func() { _ = stdin.Close() })()

	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "postgres://") {
			return lines.Text(), stop, nil
		}
	}

	return "", nil, errors.Join(errors.New("no server was started"), stop(), ctx.Err())
}

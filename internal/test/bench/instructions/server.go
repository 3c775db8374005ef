package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
)

// A backend resets its counts when it calls pg_backend_pid(), and writes them to a file when it calls pg_sleep().
const callgrind = `valgrind --tool=callgrind --zero-before=pg_backend_pid --dump-before=pg_sleep --callgrind-out-file="${0%/*}/out/%p"`

// server is a private PostgreSQL under callgrind.
type server struct {
	*devdb.Server
	dir string // has the scripts that stand in for the binaries, and the profiles in out
}

func startServer(ctx context.Context) (*server, error) {
	if _, err := exec.LookPath("valgrind"); err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "notifyq-instructions")
	if err != nil {
		return nil, err
	}

	s := &server{dir: dir}
	if err := s.start(ctx); err != nil {
		s.stop()
		return nil, err
	}
	return s, nil
}

// start migrates before it turns on callgrind, which makes the server about 50 times slower.
func (s *server) start(ctx context.Context) error {
	// If we are root, the server runs as another user.
	out := filepath.Join(s.dir, "out")
	err := errors.Join(os.Chmod(s.dir, 0o755), os.Mkdir(out, 0o700), os.Chmod(out, 0o777|os.ModeSticky))
	if err != nil {
		return err
	}

	err = errors.Join(s.wrap(ctx, "initdb", ""), s.wrap(ctx, "postgres", ""))
	if err != nil {
		return err
	}
	if err := os.Setenv("PATH", s.dir+string(os.PathListSeparator)+os.Getenv("PATH")); err != nil {
		return err
	}

	s.Server, err = devdb.Start(ctx, devdb.Config{Settings: map[string]string{"fsync": "off", "autovacuum": "off", "jit": "off"}})
	if err != nil {
		return err
	}
	if err := s.migrate(ctx); err != nil {
		return err
	}

	if err := s.wrap(ctx, "postgres", callgrind); err != nil {
		return err
	}
	return s.Restart(ctx)
}

// wrap writes a script that runs one of PostgreSQL's binaries under a tool.
func (s *server) wrap(ctx context.Context, binary, tool string) error {
	bin, err := exec.CommandContext(ctx, "pg_config", "--bindir").Output()
	if err != nil {
		return fmt.Errorf("pg_config: %w", err)
	}

	path := filepath.Join(strings.TrimSpace(string(bin)), binary)
	return os.WriteFile(filepath.Join(s.dir, binary), fmt.Appendf(nil, "#!/bin/sh\nexec %s '%s' \"$@\"\n", tool, path), 0o755)
}

func (s *server) migrate(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, s.URL())
	if err != nil {
		return err
	}
	defer pool.Close()

	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		return err
	}

	_, err = pool.Exec(ctx, "create table orders (id bigint generated always as identity primary key, email text not null)")
	return err
}

func (s *server) stop() {
	if s.Server != nil {
		if err := s.Stop(); err != nil {
			log.Print(err)
		}
	}
	if err := os.RemoveAll(s.dir); err != nil {
		log.Print(err)
	}
}

// profile returns callgrind's profile of what the pool's only backend does during work.
func (s *server) profile(ctx context.Context, pool *pgxpool.Pool, work func() error) ([]byte, error) {
	var pid int
	if err := pool.QueryRow(ctx, "select pg_backend_pid()").Scan(&pid); err != nil {
		return nil, err
	}
	if err := work(); err != nil {
		return nil, err
	}
	if _, err := pool.Exec(ctx, "select pg_sleep(0)"); err != nil {
		return nil, err
	}

	files, err := filepath.Glob(filepath.Join(s.dir, "out", fmt.Sprint(pid, ".*")))
	if err != nil {
		return nil, err
	}
	if len(files) != 1 {
		return nil, fmt.Errorf("callgrind wrote %d profiles instead of one", len(files))
	}
	defer os.Remove(files[0])

	return os.ReadFile(files[0])
}

var totalPattern = regexp.MustCompile(`(?m)^totals: (\d+)`)

func totalOf(profile []byte) (int, error) {
	match := totalPattern.FindSubmatch(profile)
	if match == nil {
		return 0, errors.New("the profile has no total")
	}
	return strconv.Atoi(string(match[1]))
}

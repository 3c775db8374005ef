package devdb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// pgCtlServer is a server that pg_ctl runs. Windows needs this: postgres.exe refuses an administrator's rights, which
// pg_ctl drops, and only pg_ctl can signal it.
type pgCtlServer struct{ cluster *cluster }

// startWithPgCtl lets pg_ctl finish even if ctx is cancelled, because a server cannot be stopped until it has written its PID.
func (c *cluster) startWithPgCtl(ctx context.Context) (instance, error) {
	if err := c.appendSettings(); err != nil {
		return nil, err
	}
	s := pgCtlServer{c}
	err := s.pgCtl(context.WithoutCancel(ctx), readyTimeout, "start")
	return s, errors.Join(err, ctx.Err())
}

// appendSettings uses postgresql.conf, because pg_ctl passes options through a shell. The last value of a setting wins.
func (c *cluster) appendSettings() error {
	file, err := os.OpenFile(filepath.Join(c.dataDir(), "postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	escape := strings.NewReplacer(`'`, `''`, `\`, `\\`)
	text := fmt.Appendf(nil, "port = %d\n", c.port)
	for name, value := range c.settings {
		text = fmt.Appendf(text, "%s = '%s'\n", name, escape.Replace(value))
	}

	_, err = file.Write(text)
	return errors.Join(err, file.Close())
}

// pgCtl runs a command and waits for its effect. The server inherits pg_ctl's output, which is the log.
func (s pgCtlServer) pgCtl(ctx context.Context, timeout time.Duration, args ...string) error {
	c := s.cluster
	seconds := strconv.Itoa(int(timeout.Seconds()))
	args = append(args, "-D", c.dataDir(), "-w", "-t", seconds)
	return c.run(ctx, c.command(ctx, "pg_ctl", args...))
}

func (s pgCtlServer) ended() bool {
	return s.cluster.command(context.Background(), "pg_ctl", "status", "-D", s.cluster.dataDir()).Run() != nil
}

// stop escalates on timeout, because the server must not be left running.
func (s pgCtlServer) stop(how shutdown) error {
	ctx := context.Background()
	if how == fastShutdown && s.pgCtl(ctx, stopTimeout, "stop", "-m", "fast") == nil {
		return nil
	}

	if err := s.pgCtl(ctx, stopTimeout, "stop", "-m", "immediate"); err != nil && !s.ended() {
		return err
	}
	return nil
}

package devdb

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"strconv"
)

// Standby starts a hot standby that streams from this server, which has to run. It is a server like any other, with the same
// password, and has to be stopped before this one. The name is what synchronous_standby_names calls it by: lower-case
// letters, digits and underscores.
func (s *Server) Standby(ctx context.Context, name string) (*Server, error) {
	if s.cluster == nil {
		return nil, ErrNotOurs
	}
	primary := s.cluster
	c := &cluster{bin: primary.bin, password: primary.password, settings: maps.Clone(primary.settings)}
	c, err := c.create(ctx, filepath.Dir(primary.folder.path), func(ctx context.Context) error { return c.copy(ctx, primary, name) })
	if err != nil {
		return nil, err
	}
	return &Server{url: c.url(), cluster: c, stop: c.remove}, nil
}

// copy takes the data of the primary, and makes a slot there, so that a standby that was down for long still finds its log.
func (c *cluster) copy(ctx context.Context, primary *cluster, name string) error {
	source := fmt.Sprintf("host=127.0.0.1 port=%s user=%s application_name=%s sslmode=disable", strconv.Itoa(primary.port), superuser, name)
	cmd := c.command(ctx, "pg_basebackup", "-D", c.data(), "-d", source, "--write-recovery-conf", "--checkpoint=fast", "--no-sync",
		"--create-slot", "--slot="+name)
	cmd.Env = append(cmd.Env, "PGPASSWORD="+primary.password)
	return c.run(ctx, cmd)
}

package devdb

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
)

// Standby starts a hot standby that streams from this server, which must be running. The standby has the same password
// and must be stopped first. name identifies it in synchronous_standby_names and may contain lower-case letters, digits
// and underscores.
func (s *Server) Standby(ctx context.Context, name string) (*Server, error) {
	if s.cluster == nil {
		return nil, ErrNotOurs
	}

	primary := s.cluster
	c := &cluster{
		bin:      primary.bin,
		password: primary.password,
		settings: maps.Clone(primary.settings),
		pgCtl:    primary.pgCtl,
	}

	copyPrimary := func(ctx context.Context) error { return c.copyFromPrimary(ctx, primary, name) }
	if _, err := c.create(ctx, filepath.Dir(primary.folder.path), copyPrimary); err != nil {
		return nil, err
	}

	return &Server{url: c.url(), cluster: c, stop: c.remove}, nil
}

// copyFromPrimary clones the primary's data and creates a replication slot, so that the standby can catch up after a long outage.
func (c *cluster) copyFromPrimary(ctx context.Context, primary *cluster, name string) error {
	source := fmt.Sprintf("host=127.0.0.1 port=%d user=%s application_name=%s sslmode=disable", primary.port, superuser, name)
	cmd := c.command(ctx, "pg_basebackup", "-D", c.dataDir(), "-d", source, "--write-recovery-conf", "--checkpoint=fast", "--no-sync",
		"--create-slot", "--slot="+name)
	cmd.Env = append(cmd.Env, "PGPASSWORD="+primary.password)
	return c.run(ctx, cmd)
}

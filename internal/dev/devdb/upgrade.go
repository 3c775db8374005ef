package devdb

import (
	"context"
	"maps"
	"path/filepath"
	"strconv"
)

// Upgrade shuts this server down, and starts another that pg_upgrade has made from it. The version stays the same.
func (s *Server) Upgrade(ctx context.Context) (*Server, error) {
	if err := s.Shutdown(); err != nil {
		return nil, err
	}

	old := s.cluster
	c := &cluster{
		bin:      old.bin,
		password: old.password,
		settings: maps.Clone(old.settings),
		pgCtl:    old.pgCtl,
	}

	upgrade := func(ctx context.Context) error { return c.upgradeFrom(ctx, old) }
	if _, err := c.create(ctx, filepath.Dir(old.folder.path), upgrade); err != nil {
		return nil, err
	}

	return &Server{url: c.url(), cluster: c, stop: c.remove}, nil
}

func (c *cluster) upgradeFrom(ctx context.Context, old *cluster) error {
	if err := c.initialize(ctx); err != nil {
		return err
	}

	port := strconv.Itoa(old.port)
	cmd := c.command(ctx, "pg_upgrade", "--username="+superuser, "--old-bindir="+old.bin, "--new-bindir="+c.bin,
		"--old-datadir="+old.dataDir(), "--new-datadir="+c.dataDir(), "--old-port="+port, "--new-port="+port)
	cmd.Env = append(cmd.Env, "PGPASSWORD="+old.password)
	return c.run(ctx, cmd)
}

// Package dev implements -dev: a temporary PostgreSQL server, the API, a worker with the mock provider and a demo
// webhook endpoint. A configured database, provider or webhook replaces the built-in one.
package dev

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/internal/postgres/dsn"
	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// Run serves until ctx is done and then deletes the temporary database, if any. It writes user messages to d.Stdout and
// logs to d.Stderr.
func Run(ctx context.Context, d app.Development) error {
	s := d.Settings
	show := screen{out: d.Stdout}

	// Listen first: if the port is in use, there is no need to start a database.
	listener, err := httpserver.Listen(ctx, net.JoinHostPort(s.Host, strconv.Itoa(s.Port)))
	if err != nil {
		return err
	}
	defer func() { _ = listener.Close() }() // in case the node does not close it

	temporaryDB := s.DatabaseURL == ""
	if temporaryDB {
		show.printLine("Starting PostgreSQL ...")
	}

	db, err := devdb.Start(ctx, devdb.Config{URL: s.DatabaseURL})
	if err != nil {
		return ignoreInterrupt(ctx, err)
	}

	s.DatabaseURL = db.URL()
	err = errors.Join(runOnDatabase(ctx, d, s, listener, temporaryDB), db.Stop())
	show.printStopped(temporaryDB, err)
	return err
}

// runOnDatabase prepares the schema, and serves until ctx is done or another worker uses the schema.
func runOnDatabase(ctx context.Context, d app.Development, s settings.Settings, listener net.Listener, temporaryDB bool) error {
	cfg, err := dsn.Parse(s.DatabaseURL)
	if err != nil {
		return fmt.Errorf("DATABASE_URL: %w", err)
	}

	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()

	if err := prepareSchema(ctx, pool, s.DatabaseSchema, temporaryDB, screen{out: d.Stdout}); err != nil {
		return ignoreInterrupt(ctx, err)
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	group, ctx := errgroup.WithContext(ctx)
	if !temporaryDB {
		group.Go(func() error { return watchWorkers(ctx, pool, s.DatabaseSchema) })
	}
	group.Go(func() error {
		defer stop()
		return serve(ctx, d, s, listener, temporaryDB)
	})
	return group.Wait()
}

// serve runs everything on a database that is ready.
func serve(ctx context.Context, d app.Development, s settings.Settings, listener net.Listener, temporaryDB bool) error {
	address := ownAddress(s.Host, listener.Addr())
	useDemoWebhook(&s, address)
	allowTenantWebhooks(&s, listener.Addr())

	baseURL := "http://" + address.String()
	s.PublicURL = cmp.Or(s.PublicURL, baseURL)

	var node *app.Node
	welcome := func() {
		show := screen{out: d.Stdout}
		show.printWelcome(s, baseURL, app.NoSamples(s, temporaryDB) == "")
		show.printMistakes(node.TemplateMistakes())
	}

	node, err := app.NewNode(ctx, app.NodeConfig{
		Name:        "notifyq-api",
		Settings:    s,
		Logger:      app.NewLogger(d.Stderr, s.LogLevel),
		Margins:     d.Margins,
		API:         true,
		Worker:      true,
		Development: true,
		Inbox:       true,
		BaseURL:     baseURL,
		TemporaryDB: temporaryDB,
		OnReady:     welcome,
	})
	if err != nil {
		return err
	}

	return node.Run(ctx, listener)
}

// ownAddress returns the address at which the process can reach itself, because a wildcard address cannot be dialled.
func ownAddress(host string, listening net.Addr) netip.AddrPort {
	address := netip.MustParseAddrPort(listening.String()) // always valid for a TCP listener
	ip := address.Addr().Unmap().WithZone("")
	if ip.IsUnspecified() {
		if set, err := netip.ParseAddr(host); err == nil {
			ip = set // 0.0.0.0 listens as [::], which also accepts IPv4
		}
		ip = netip.MustParseAddr(app.Reachable(ip.String()))
	}
	return netip.AddrPortFrom(ip, address.Port())
}

const demoWebhookPath = "/webhooks/mock"

// useDemoWebhook points the webhook at this process, unless one is configured.
func useDemoWebhook(s *settings.Settings, own netip.AddrPort) {
	s.Demo = true
	if s.WebhookURL != "" {
		return
	}

	secret := make([]byte, 32)
	_, _ = rand.Read(secret) // never fails
	s.WebhookURL = "http://" + own.String() + demoWebhookPath
	s.WebhookSecrets = []string{"whsec_" + base64.StdEncoding.EncodeToString(secret)}
	s.WebhookAllowCIDRs = append(s.WebhookAllowCIDRs, netip.PrefixFrom(own.Addr(), own.Addr().BitLen()))
}

// allowTenantWebhooks lets tenants register endpoints on this machine, unless the settings say otherwise. The key is fixed,
// so that endpoints in a provided database survive a restart. It protects nothing.
func allowTenantWebhooks(s *settings.Settings, listening net.Addr) {
	if len(s.EncryptionKeys) == 0 {
		s.EncryptionKeys = []string{base64.StdEncoding.EncodeToString([]byte("notifyq -dev: this key is public"))}
	}

	// If other machines can reach the API, their requests must not reach this machine's local services.
	if s.TenantWebhookAllowCIDRs == nil && netip.MustParseAddrPort(listening.String()).Addr().IsLoopback() {
		s.TenantWebhookAllowCIDRs = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}
	}
}

// ignoreInterrupt returns nil if Ctrl-C caused the error.
func ignoreInterrupt(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

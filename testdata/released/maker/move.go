package main

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/users"
)

const movedTenant = "bolt"

func movedJob(key string) request {
	return withDefaults(key, request{Tenant: movedTenant, Recipient: "bo"})
}

// sendBeforeMove sends the mail whose links and reports reach the old database after the move.
func (f *features) sendBeforeMove() {
	send := func(n request) notifyq.Job {
		scheduled, err := f.client.Schedule(f.ctx, n)
		check(err)
		f.ended("SENT", scheduled.ID.String())

		job, err := f.client.Get(f.ctx, scheduled.ID)
		check(err)
		return job
	}

	newsletter := movedJob("moved-newsletter")
	newsletter.Category = "newsletter"
	f.kept.MovedProviderID = send(newsletter).ProviderID
	f.kept.MovedToken = path.Base(f.mocks.link(newsletter.Recipient))

	people, err := users.New(f.pool, f.client, users.Config{})
	check(err)
	check(people.ForTenant(movedTenant).Put(f.ctx, userWithEmail("bo", "bo")))

	receipt := movedJob("moved-receipt")
	receipt.Category = "receipt"
	receipt.User = "bo"
	send(receipt)
	f.kept.MovedUserLink = f.mocks.link(receipt.Recipient)
}

// moveTenant runs the release's divide.sql, as on the old database. The search path keeps the era's clock.
func (m *maker) moveTenant() {
	psql := exec.Command("psql", m.serverURL, "--quiet", "--no-psqlrc",
		"-v", "schema="+schema.Default+", pg_catalog",
		"-v", fmt.Sprintf("gone=tenant = '%s'", movedTenant),
		"-f", filepath.Join(m.bin, "../examples/shards/divide.sql"))
	psql.Stderr = os.Stderr
	check(psql.Run())
}

package app

import (
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// newUsers returns nil without USERS.
func (n *Node) newUsers() (*users.Client, error) {
	s := n.cfg.Settings
	if !s.Users {
		return nil, nil
	}
	return users.New(n.pool, n.client, users.Config{
		URL: s.PublicURL, Origins: s.UsersOrigins, Templates: n.templates, Retention: time.Duration(s.UsersRetentionDays) * day,
	})
}

// attach adds the hooks of users and templates to a worker.
func (n *Node) attach(cfg *notifyq.WorkerConfig) {
	switch {
	case n.users != nil:
		n.users.Attach(cfg) // it also renders templates
	case n.templates != nil:
		cfg.Prepare = n.templates.Prepare
	}
}

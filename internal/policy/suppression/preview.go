package suppression

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/policy/category"
	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Stop is what Check would do to a job. The zero value lets it pass.
type Stop struct {
	Reason     notifyqtype.SuppressionReason
	Redrivable bool // a redrive would remove every entry that blocks the job
}

// Preview applies the list and users' opt-outs to a job that is not claimed. addresses are the forms of its recipient.
func Preview(ctx context.Context, s *store.Store, pool *pgxpool.Pool, job *store.Claimed, addresses []string) (Stop, error) {
	entries, err := s.ReadSuppressions(ctx, pool, addresses)
	if err != nil {
		return Stop{}, err
	}

	people, err := s.PeopleOfAddresses(ctx, pool, addresses, &job.Tenant)
	if err != nil {
		return Stop{}, err
	}

	found := batchLookup{addresses: addresses, spans: []addressSpan{{end: len(addresses)}}, entries: entries, users: people.ByAddress()}
	if found.isEmpty() {
		return Stop{}, nil
	}

	j := &presend.Job{Claimed: job}
	check := Check{Categories: &category.Check{Store: s, Pool: pool}}
	if err := check.addExemptions(ctx, &found, []*presend.Job{j}); err != nil {
		return Stop{}, err
	}

	// An address's users have no IDs here. If all of them have opted out, the job's own user has too.
	for _, users := range found.users {
		wants := func(u store.AddressUser) bool {
			return store.Covers(u.Channel, job.Channel) && !found.exemptions[j].BlocksByChoice([]store.AddressUser{u}, job)
		}
		if found.exemptions[j].BlocksByChoice(users, job) && !slices.ContainsFunc(users, wants) {
			return Stop{Reason: notifyqtype.SuppressionUnsubscribe}, nil
		}
	}

	blocked := found.blockage(j, job.User, addresses...)
	return Stop{Reason: notifyqtype.SuppressionReason(blocked.reason), Redrivable: blocked.redrivable}, nil
}

package main

import "context"

func suppressed(o options) measurement {
	drain := drainer(o.n(200_000, 2_000))
	return measurement{
		name: "suppressed", what: "drain with 5,000,000 entries on the suppression list", figure: "jobs/s",
		contenders: []contender{
			drain("with the list", "notifyq drain", func(t *task) { t.Suppressions = o.n(5_000_000, 5_000) }),
			drain("plain", "notifyq drain", nil),
		},
		yardstick: "plain",
		targets:   []target{{to: "plain", atLeast: 0.85}},
	}
}

// fillSuppressions stores n entries that match no job. Their hashes arrive in random order, so the index that workers probe
// is as large as in production.
func (q *queue) fillSuppressions(ctx context.Context, n int) error {
	if n == 0 {
		return nil
	}
	_, err := q.pool.Exec(ctx, `
		with secret as (insert into notifyq.suppression_secret (secret) values (sha256('bench')))
		insert into notifyq.suppressions (id, address_hash, created_at, tenant, channel, category, reason, address)
		select lpad(to_hex(i), 32, '0')::uuid, hashint4extended(i, 0), now(), '', 'EMAIL', '', 'bounce', 'gone-' || i || '@example.com'
		  from generate_series(1, $1::integer) i`, n)
	if err == nil {
		_, err = q.pool.Exec(ctx, `vacuum analyze notifyq.suppressions`)
	}
	return err
}

package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// PauseState is a channel's or a tenant's own pause.
type PauseState struct {
	Paused  bool
	Changed bool // somebody has paused or resumed since the given time
}

var (
	channelPauseSQL = register(`
select c.paused_at is not null, coalesce(greatest(c.paused_at, c.resumed_at) > $2, false) from @channel_states c where c.channel = $1`)

	// The limits' updated_at also moves with other changes. The condition isfinite selects operations_tenant.
	tenantPauseSQL = register(`
select l.paused_at is not null,
       coalesce((select true from @operations o
                  where o.tenant = any(array[$1::text]) and isfinite(o.at) and o.id > $2 and o.what in ('pause_tenant', 'resume_tenant')
                  order by o.tenant, o.id limit 1), false)
  from @tenant_limits l where l.tenant = $1`)
)

// ChannelPause returns the state of a channel's pause.
func (s *Store) ChannelPause(ctx context.Context, q Querier, channel string, since time.Time) (PauseState, error) {
	return s.pauseState(ctx, q, channelPauseSQL, channel, since)
}

// TenantPause returns the state of a tenant's pause.
func (s *Store) TenantPause(ctx context.Context, q Querier, tenant string, since time.Time) (PauseState, error) {
	return s.pauseState(ctx, q, tenantPauseSQL, tenant, since.UnixMicro()<<operationTimeShift)
}

func (s *Store) pauseState(ctx context.Context, q Querier, st statement, args ...any) (PauseState, error) {
	found, err := collectWithForcedPlan(ctx, s, q, s.sql(st), args, pgx.RowToStructByPos[PauseState])
	if err != nil {
		return PauseState{}, err
	}
	if len(found) == 0 {
		return PauseState{}, nil
	}
	return found[0], nil
}

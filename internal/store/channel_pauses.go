package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

var channelPausedAtSQL = register(`select c.paused_at from @channel_states c where c.channel = $1 and c.paused_at is not null`)

// ChannelPausedAt returns when a channel's own pause began, or zero.
func (s *Store) ChannelPausedAt(ctx context.Context, q Querier, channel string) (time.Time, error) {
	found, err := collect(ctx, q, s.sql(channelPausedAtSQL), []any{channel}, pgx.RowTo[time.Time])
	if err != nil || len(found) == 0 {
		return time.Time{}, err
	}
	return found[0], nil
}

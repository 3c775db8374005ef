package store

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

var lockRecipientSQL = register(`select n.recipient from @notifications n where n.id = $1::uuid for key share`)

// LockRecipient returns a job's recipient, or "" if the job was deleted or erased. The job cannot be erased until the
// transaction ends, so that erasure also finds any copy that the caller stores.
func (s *Store) LockRecipient(ctx context.Context, q Querier, id uuid.UUID) (recipient string, err error) {
	err = q.QueryRow(ctx, s.sql(lockRecipientSQL), pgUUID(id)).Scan(&recipient)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", nil
	}
	return recipient, err
}

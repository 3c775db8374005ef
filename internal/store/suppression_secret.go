package store

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Secret is a schema's key for hashing addresses. It is stored in the database, so that all processes agree on it without
// configuration. The zero value means that there is none yet.
type Secret [32]byte

// Hash returns the keyed hash of a canonical address. Truncation rules out length extension, so one SHA-256 can replace
// HMAC. The chance that an address collides with any of 5,000,000 others is below 1 in 10^12.
func (k *Secret) Hash(address string) int64 {
	var buffer [128]byte
	input := append(buffer[:0], k[:]...)
	input = append(input, address...)

	sum := sha256.Sum256(input)
	return int64(binary.BigEndian.Uint64(sum[:]))
}

func (k *Secret) hashes(addresses []string) []int64 {
	hashes := make([]int64, len(addresses))
	for i, address := range addresses {
		hashes[i] = k.Hash(address)
	}
	return hashes
}

func (k *Secret) collect(rows pgx.Rows) error {
	var stored []byte
	if err := scanOptional(rows, &stored); err != nil {
		return err
	}

	copy(k[:], stored)
	return nil
}

var (
	secretSQL       = register(`select k.secret from @suppression_secret k where k.only_row`)
	createSecretSQL = register(`insert into @suppression_secret (secret) values ($1::bytea) on conflict do nothing`)
)

// Secret returns the schema's secret, and creates it on first use.
func (s *Store) Secret(ctx context.Context, q Querier) (Secret, error) {
	secret, err := s.ReadSecret(ctx, q)
	if err != nil {
		return secret, err
	}
	if secret != (Secret{}) {
		return secret, nil
	}

	_, _ = rand.Read(secret[:]) // never fails
	if pool, ok := q.(*pgxpool.Pool); ok {
		err = poolWrite(ctx, pool, func(b *pgx.Batch) {
			b.Queue(s.sql(createSecretSQL), secret[:])
		})
	} else {
		_, err = q.Exec(ctx, s.sql(createSecretSQL), secret[:])
	}
	if err != nil {
		return Secret{}, err
	}

	return s.ReadSecret(ctx, q) // another transaction may have been first
}

// ReadSecret is like Secret, but never writes.
func (s *Store) ReadSecret(ctx context.Context, q Querier) (Secret, error) {
	var secret Secret
	err := query(ctx, q, s.sql(secretSQL), nil, secret.collect)
	return secret, err
}

package store

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"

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

	if pool, ok := q.(*pgxpool.Pool); ok {
		err = InTx(ctx, pool, func(tx Querier) error { return s.createSecret(ctx, tx) })
	} else {
		err = s.createSecret(ctx, q)
	}
	if err != nil {
		return Secret{}, err
	}

	return s.ReadSecret(ctx, q) // another transaction may have been first
}

// Nothing shows which secret made the hash of an erased address. A secret that is created after such entries is therefore
// marked in worker_options. The mark names the secret, so it ends when the original is restored.
var (
	hasUnkeyedHashesSQL = register(`
select not exists (select from @suppression_secret k where k.only_row)
       and exists (select from @suppressions s where s.address is null and ` + unexpiredSQL + `)`)
	markSecretSQL   = register(`insert into @worker_options (name) values ($1::text) on conflict do nothing`)
	secretMarkedSQL = register(`select exists (select from @worker_options w where w.name = $1::text)`)
)

func (k *Secret) mark() string { return "suppression_key_lost " + k.Format(0) }

func (s *Store) createSecret(ctx context.Context, tx Querier) error {
	var secret Secret
	_, _ = rand.Read(secret[:]) // never fails

	var replaces bool
	if err := tx.QueryRow(ctx, s.sql(hasUnkeyedHashesSQL)).Scan(&replaces); err != nil {
		return err
	}
	if replaces {
		if _, err := tx.Exec(ctx, s.sql(markSecretSQL), secret.mark()); err != nil {
			return err
		}
	}

	_, err := tx.Exec(ctx, s.sql(createSecretSQL), secret[:])
	return err
}

// ReadSecret is like Secret, but never writes.
func (s *Store) ReadSecret(ctx context.Context, q Querier) (Secret, error) {
	var secret Secret
	err := query(ctx, q, s.sql(secretSQL), nil, secret.collect)
	return secret, err
}

var (
	mayCheckSecretSQL = register(`
select has_table_privilege('@suppression_secret', 'select') and has_table_privilege('@suppressions', 'select')`)

	// The oldest entries show a replaced secret. The newest show entries that were added before the original was restored.
	sampleSuppressionsSQL = register(`
select `+suppressionFieldsSQL+`
  from (({entries} order by s.created_at, s.id limit 100) union all ({entries} order by s.created_at desc, s.id desc limit 100)) s
 where `+unexpiredSQL, "{entries}", `select * from @suppressions s where s.channel <> ''`)
)

// SecretLost reports whether suppressions were hashed with another secret than the stored one. It is false if the role may not
// read them.
func (s *Store) SecretLost(ctx context.Context, pool *pgxpool.Pool) (bool, error) {
	var allowed bool
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(mayCheckSecretSQL)).QueryRow(scanInto(&allowed))
	})
	if err != nil {
		return false, err
	}
	if !allowed {
		return false, nil
	}

	// The secret is read last, because it can commit together with the first entry.
	var sample []Suppression
	var secret Secret
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(sampleSuppressionsSQL)).Query(collectInto(&sample, scanSuppression))
		b.Queue(s.sql(secretSQL)).Query(secret.collect)
	})
	if err != nil {
		return false, err
	}
	if len(sample) == 0 {
		return false, nil
	}

	hasOtherHash := func(e Suppression) bool { return e.Address != "" && e.Hash != secret.Hash(e.Address) }
	if secret == (Secret{}) || slices.ContainsFunc(sample, hasOtherHash) {
		return true, nil
	}

	var marked bool
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(secretMarkedSQL), secret.mark()).QueryRow(scanInto(&marked))
	})
	return marked, err
}

package store

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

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

// SecretStmt is ReadSecret as a statement.
func (s *Store) SecretStmt(into *Secret) Stmt {
	return Stmt{SQL: s.sql(secretSQL), Collect: into.collect}
}

// Neither a sent unsubscribe link nor an erased address's hash shows which secret made it. Two kinds of rows in worker_options
// therefore have a secret's fingerprint. Restoring the original secret satisfies both.
const (
	linkSecretMark        = "suppression_key of links "    // the secret of the first link
	replacementSecretMark = "suppression_key replacement " // a secret that was created after suppressions
)

var (
	secretMarksSQL    = register(`select w.name from @worker_options w where starts_with(w.name, 'suppression_key ')`)
	markSecretSQL     = register(`insert into @worker_options (name) values ($1::text) on conflict do nothing`)
	hasUnkeyedListSQL = register(`
select not exists (select from @suppression_secret k where k.only_row) and exists (select from @suppressions s where ` + unexpiredSQL + `)`)
)

func (k *Secret) mark(kind string) string { return kind + k.Format(0) }

func isLinkMark(mark string) bool { return strings.HasPrefix(mark, linkSecretMark) }

// isReplacement reports whether the marks show that k is not the original secret.
func (k *Secret) isReplacement(marks []string) bool {
	if slices.Contains(marks, k.mark(replacementSecretMark)) {
		return true
	}
	return slices.ContainsFunc(marks, isLinkMark) && !slices.Contains(marks, k.mark(linkSecretMark))
}

func (s *Store) createSecret(ctx context.Context, tx Querier) error {
	var secret Secret
	_, _ = rand.Read(secret[:]) // never fails

	var replaces bool
	if err := tx.QueryRow(ctx, s.sql(hasUnkeyedListSQL)).Scan(&replaces); err != nil {
		return err
	}
	if replaces {
		if _, err := tx.Exec(ctx, s.sql(markSecretSQL), secret.mark(replacementSecretMark)); err != nil {
			return err
		}
	}

	_, err := tx.Exec(ctx, s.sql(createSecretSQL), secret[:])
	return err
}

// MarkLinkSecret records that unsubscribe links depend on secret, unless earlier links have been recorded.
func (s *Store) MarkLinkSecret(ctx context.Context, pool *pgxpool.Pool, secret *Secret) error {
	marks, err := collect(ctx, pool, s.sql(secretMarksSQL), nil, pgx.RowTo[string])
	if err != nil {
		return err
	}
	if slices.ContainsFunc(marks, isLinkMark) || secret.isReplacement(marks) {
		return nil
	}

	return poolWriteAsync(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(markSecretSQL), secret.mark(linkSecretMark)) })
}

// No index has the addresses.
var hashesByAddressSQL = register(`select s.address_hash from @suppressions s where s.address = any($1::text[])`)

// storedHashes returns the hashes under which addresses may be listed, also after the secret was lost.
func (s *Store) storedHashes(ctx context.Context, q Querier, addresses []string) ([]int64, error) {
	secret, err := s.ReadSecret(ctx, q)
	if err != nil {
		return nil, err
	}

	marks, err := collect(ctx, q, s.sql(secretMarksSQL), nil, pgx.RowTo[string])
	if err != nil {
		return nil, err
	}

	var hashes []int64
	if secret != (Secret{}) {
		hashes = secret.hashes(addresses)
		if !secret.isReplacement(marks) {
			return hashes, nil
		}
	}

	listed, err := collect(ctx, q, s.sql(hashesByAddressSQL), []any{addresses}, pgx.RowTo[int64])
	return append(hashes, listed...), err
}

// ReadSecret is like Secret, but never writes.
func (s *Store) ReadSecret(ctx context.Context, q Querier) (Secret, error) {
	var secret Secret
	err := query(ctx, q, s.sql(secretSQL), nil, secret.collect)
	return secret, err
}

var (
	mayCheckSecretSQL = register(`
select has_table_privilege('@suppression_secret', 'select') and has_table_privilege('@suppressions', 'select')
   and has_table_privilege('@worker_options', 'select')`)

	// The oldest entries show a replaced secret. The newest show entries that were added before the original was restored.
	sampleSuppressionsSQL = register(`
select `+suppressionFieldsSQL+`
  from (({entries} order by s.created_at, s.id limit 100) union all ({entries} order by s.created_at desc, s.id desc limit 100)) s
 where `+unexpiredSQL, "{entries}", `select * from @suppressions s where s.channel <> ''`)
)

// SecretState is the result of CheckSecret.
type SecretState struct {
	Lost         bool // it was deleted or replaced
	Suppressions bool // the list has entries
}

// CheckSecret compares the secret with its marks, and with some suppressions. The result is zero if the role may not read them.
func (s *Store) CheckSecret(ctx context.Context, pool *pgxpool.Pool) (SecretState, error) {
	var allowed bool
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(mayCheckSecretSQL)).QueryRow(scanInto(&allowed))
	})
	if err != nil {
		return SecretState{}, err
	}
	if !allowed {
		return SecretState{}, nil
	}

	// The secret is read last, because it can commit together with the others.
	var sample []Suppression
	var marks []string
	var secret Secret
	err = poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(sampleSuppressionsSQL)).Query(collectInto(&sample, scanSuppression))
		b.Queue(s.sql(secretMarksSQL)).Query(collectInto(&marks, pgx.RowTo[string]))
		b.Queue(s.sql(secretSQL)).Query(secret.collect)
	})
	if err != nil {
		return SecretState{}, err
	}

	hasOtherSecret := func(e Suppression) bool {
		return secret == (Secret{}) || (e.Address != "" && e.Hash != secret.Hash(e.Address))
	}
	return SecretState{
		Lost:         secret.isReplacement(marks) || slices.ContainsFunc(sample, hasOtherSecret),
		Suppressions: len(sample) > 0,
	}, nil
}

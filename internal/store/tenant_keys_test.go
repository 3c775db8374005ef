package store

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/apikey"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtype"
)

// keysStage is a transaction with the default grants for a new role, a tenant's key, and two keys for all tenants.
type keysStage struct {
	*testing.T
	store *Store
	tx    pgx.Tx
	role  string
}

func newKeysStage(t *testing.T) *keysStage {
	db := dbtest.New(t)
	tx, err := db.Pool.Begin(t.Context())
	require.NoError(t, err)
	s := &keysStage{t, newStore(db.Schema, Guards{}), tx, "r_" + strings.ToLower(rand.Text())}
	grants, err := migrate.Grants(db.Schema, s.role)
	require.NoError(t, err)
	s.exec(`create role {role}; ` + grants + `
		insert into @api_keys (hash, name, tenant, scopes, revoked_at)
		values (sha256('a'), 'app', 'acme', array['read'], null), (sha256('b'), 'ops', '*', array['operate'], null),
		       (sha256('c'), 'former', '*', array['operate'], now());
		set local role {role}`)
	return s
}

func (s *keysStage) exec(sql string) {
	s.Helper()
	_, err := s.tx.Exec(s.Context(), s.store.expand(sql, "{role}", s.role))
	require.NoError(s, err)
}

// change runs in a savepoint, so that an error leaves the transaction usable.
func (s *keysStage) change(action, tenant, name string, scopes ...string) (string, error) {
	s.exec("savepoint before")
	_, result, err := s.store.ChangeTenantKey(s.Context(), s.tx, KeyChange{
		Action: action, Key: APIKey{Tenant: tenant, Name: name, Scopes: scopes, Hash: apikey.Hash(apikey.NewSecret())},
	})
	if err != nil {
		s.exec("rollback to before")
	}
	return result, err
}

func (s *keysStage) left(tenant string) int {
	_, left, err := s.store.RevokeTenantKeys(s.Context(), s.tx, tenant, notifyqtype.Operation{})
	require.NoError(s, err)
	return left
}

func TestChangingTenantsKeysIsOptIn(t *testing.T) {
	t.Parallel()
	s := newKeysStage(t)
	defer s.tx.Rollback(t.Context())
	_, err := s.change(CreateKey, "acme", "new", "read")
	require.ErrorIs(t, err, notifyqtype.ErrKeysNotGranted)
	require.Equal(t, 1, s.left("acme"))

	s.exec(`reset role; grant execute on function @change_tenant_key to public; set local role {role}`)
	_, err = s.change(CreateKey, "acme", "new", "read")
	require.ErrorIs(t, err, notifyqtype.ErrKeysNotGranted, "as after a restore without privileges")
	require.Equal(t, 1, s.left("acme"))

	s.exec(`reset role; revoke execute on function @change_tenant_key from public; revoke select on @api_keys from {role}; set local role {role}`)
	_, _, err = s.store.RevokeTenantKeys(t.Context(), s.tx, "acme", notifyqtype.Operation{})
	require.ErrorIs(t, err, notifyqtype.ErrKeysNotGranted, "the role cannot count them")

	s.exec(`reset role; grant execute on function @change_tenant_key to {role}; set local role {role}`)
	require.Zero(t, s.left("acme")+s.left("*"))
	s.exec(`reset role`)
	var usable []string
	require.NoError(t, s.tx.QueryRow(t.Context(), s.store.expand(`select array_agg(name) from @api_keys where revoked_at is null`)).Scan(&usable))
	require.Equal(t, []string{"ops"}, usable)
}

func TestKeyFunctionLeavesKeysForAllTenantsAlone(t *testing.T) {
	t.Parallel()
	s := newKeysStage(t)
	defer s.tx.Rollback(t.Context())
	s.exec(`reset role; grant execute on function @change_tenant_key to {role}; set local role {role}`)
	for call, want := range map[string]string{
		"create * new read": "22023", "rotate * ops": "22023", "revoke * ops": "22023", "revoke_all * ops": "22023",
		"create acme new read tenants": "22023", "create acme new": "22023", "create acme key:1f2e3d4c read": "22023",
		"create acme anonymous read": "22023", "delete acme app": "22023",
		"create acme ops read": KeyTaken, "create acme former read": KeyTaken, "create other app read": KeyTaken,
		"rotate acme ops": KeyMissing, "revoke acme ops": KeyMissing, "revoke other app": KeyMissing,
		"create acme new read": "done",
	} {
		args := strings.Fields(call)
		result, err := s.change(args[0], args[1], args[2], args[3:]...)
		require.Equal(t, want, result+Code(err), call)
	}
	s.exec(`reset role; insert into @api_keys (hash, name, tenant, scopes) select sha256(int4send(i)), 'k' || i, 'many', array['read'] from generate_series(1, 100) i`)
	result, err := s.change(CreateKey, "many", "more", "read")
	require.NoError(t, err)
	require.Equal(t, KeysFull, result)
}

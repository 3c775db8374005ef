package suppressioncsv

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

func newClient(t *testing.T) *notifyq.Client {
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	return client
}

func stored(t *testing.T, client *notifyq.Client) []notifyq.Suppression {
	page, _, err := client.Suppressions().List(t.Context(), notifyq.SuppressionFilter{}, 1000, "")
	require.NoError(t, err)
	return page
}

func TestExportHasNoFormulasAndImportsUnchanged(t *testing.T) {
	t.Parallel()
	client := newClient(t)
	for _, s := range []notifyq.Suppression{
		{Channel: "EMAIL", Address: "=1+1@example.com", Tenant: `=HYPERLINK("a","b")`, Provider: "@a", Code: "5.1.1", JobID: uuid.New()},
		{Channel: "EMAIL", Address: "jörg@example.com", Tenant: "a;=1", Category: "news", Reason: "unsubscribe"},
		{Channel: "EMAIL", Address: "'o@example.com", Tenant: " a ", ExpiresAt: time.Now().Add(time.Hour)},
		{Channel: "EMAIL", Address: "user-17", Tenant: "007", Reason: "bounce", Code: "4.2.2"},
		{Channel: "EMAIL", Address: "ann.lee", Reason: "unsubscribe", JobID: uuid.New()},
		{Channel: "EMAIL", Address: "erased@example.com", Reason: "complaint"},
		{Channel: "SMS", Address: "+447700900123", AllTenants: true, Reason: "stop"},
		{Channel: "SMS", Address: "07700900123"},
		{Channel: "email", Address: "-1001234567890123456", Reason: "invalid"},
	} {
		_, err := client.Suppressions().Add(t.Context(), s, notifyq.Operation{})
		require.NoError(t, err)
	}
	_, err := client.EraseRecipient(t.Context(), "erased@example.com")
	require.NoError(t, err)
	before := stored(t, client)
	var file bytes.Buffer
	require.NoError(t, Export(t.Context(), client, &file, notifyq.SuppressionFilter{}))
	require.NotRegexp(t, `[\n,;]"?[-=+@]`, file.String())

	for _, s := range before {
		_, err = client.Suppressions().Remove(t.Context(), notifyq.SuppressionFilter{ID: s.ID}, notifyq.Operation{})
		require.NoError(t, err)
	}
	result, err := Import(t.Context(), client, &file, Options{})
	require.NoError(t, err)
	require.Equal(t, Result{Rows: 9, Added: 9}, result)
	require.Equal(t, before, stored(t, client))
}

func TestAStoredDomainCanBeListedAndRemovedButNotImported(t *testing.T) {
	t.Parallel()
	client := newClient(t)
	list := client.Suppressions()
	entry := notifyq.Suppression{Channel: "EMAIL", Address: "example.com"}
	_, err := list.Add(t.Context(), entry, notifyq.Operation{})
	require.ErrorIs(t, err, notifyq.ErrInvalid)

	// An earlier release stored such entries.
	inner := core.Of(client)
	secret, err := inner.Store.Secret(t.Context(), inner.Pool)
	require.NoError(t, err)
	old := store.Suppression{Channel: "EMAIL", Address: entry.Address, Hash: secret.Hash(entry.Address), Reason: "manual"}
	require.NoError(t, store.InTx(t.Context(), inner.Pool, func(q store.Querier) error {
		_, err := inner.Store.AddSuppressions(t.Context(), q, []store.Suppression{old})
		return err
	}))

	filter := notifyq.SuppressionFilter{Address: entry.Address, Reason: notifyq.SuppressionManual}
	var file bytes.Buffer
	require.NoError(t, Export(t.Context(), client, &file, filter))
	_, err = Import(t.Context(), client, &file, Options{})
	require.Regexp(t, "line 2.*a domain or a pattern blocks nobody", err)

	removed, err := list.Remove(t.Context(), filter, notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, 1, removed)
}

func TestImportIsAllOrNothing(t *testing.T) {
	t.Parallel()
	const rows = 5001 // more than one statement and one page
	client := newClient(t).ForTenant("a")
	valid := []byte("email,type,tenant\n")
	for i := range rows {
		valid = fmt.Appendf(valid, "reader%d@example.com,manual,\n", i)
	}
	for want, rest := range map[string]io.Reader{
		"line 5003.*tenant": strings.NewReader("x@example.com,manual,b"),
		"connection lost":   iotest.ErrReader(errors.New("connection lost")),
	} {
		_, err := Import(t.Context(), client, io.MultiReader(bytes.NewReader(valid), rest), Options{})
		require.Regexp(t, want, err)
	}
	for _, run := range []struct {
		dry   bool
		added int
	}{{true, 0}, {false, rows}, {false, 0}} {
		result, err := Import(t.Context(), client, bytes.NewReader(valid), Options{DryRun: run.dry})
		require.NoError(t, err)
		require.Equal(t, Result{Rows: rows, Added: run.added}, result)
	}
	var file strings.Builder
	require.NoError(t, Export(t.Context(), client, &file, notifyq.SuppressionFilter{}))
	require.Equal(t, rows+1, strings.Count(file.String(), "\n"))
}

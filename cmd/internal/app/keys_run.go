package app

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/apikey"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// keyTool implements the keys subcommands.
type keyTool struct {
	process Process
	pool    *pgxpool.Pool
	table   *store.APIKeys
	queue   *store.Store
}

// keyRefusal is an error that is safe to print.
type keyRefusal string

func (e keyRefusal) Error() string { return string(e) }

// describeKeysError returns a description of err that is safe to print.
func describeKeysError(err error) string {
	var refused keyRefusal
	switch {
	case errors.As(err, &refused), errors.Is(err, errNoSuchKey):
		return err.Error()
	case store.Code(err) == codeInsufficientPrivilege:
		return "the role is not allowed to change keys; use the role that runs migrations (42501)"
	default:
		return describeDatabaseError(err)
	}
}

func (k *keyTool) create(ctx context.Context, opts *keyArgs) error {
	secret := apikey.NewSecret()
	key := store.APIKey{Hash: apikey.Hash(secret), Name: opts.name, Tenant: opts.tenant, Scopes: opts.scopes}
	expires, taken, err := k.table.Create(ctx, k.pool, key, opts.expires, opts.reason)
	if err != nil {
		return err
	}
	if taken {
		return keyRefusal("a key named " + opts.name + " already exists: rotate it, or revoke it first")
	}

	key.ExpiresAt = expires
	if err := k.printKey(secret, &key); err != nil {
		return err
	}
	if opts.tenant == "*" {
		return nil
	}

	// The key exists, so a failed check must not fail the command.
	reader := diagnose.Reader{Store: k.queue, Pool: k.pool}
	warnings, _ := reader.Warnings(ctx, diagnose.Target{Tenants: []string{opts.tenant}})
	for _, text := range warnings {
		k.printNote("Warning: %s", text)
	}
	return nil
}

func (k *keyTool) rotate(ctx context.Context, opts *keyArgs) error {
	secret := apikey.NewSecret()
	key, oldUntil, found, err := k.table.Replace(ctx, k.pool, opts.name, apikey.Hash(secret), opts.grace, opts.reason)
	if err != nil {
		return err
	}
	if !found {
		return k.missingKeyError(ctx, opts.name)
	}

	if err := k.printKey(secret, &key); err != nil {
		return err
	}

	k.printNote("The old key expires at %s.", oldUntil.UTC().Format(time.RFC3339))
	return nil
}

// missingKeyError returns an error that explains why there is no key to rotate.
func (k *keyTool) missingKeyError(ctx context.Context, name string) error {
	all, err := k.table.List(ctx, k.pool)
	if err != nil {
		return err
	}

	for i := range all {
		if all[i].Name == name {
			return keyRefusal(name + " is revoked: create it again")
		}
	}
	return errNoSuchKey
}

// printKey prints a new key. Standard output gets only the secret.
func (k *keyTool) printKey(secret string, key *store.APIKey) error {
	if _, err := fmt.Fprintln(k.process.Stdout, secret); err != nil {
		return keyRefusal("key " + key.Name + " was created but could not be printed: rotate it")
	}

	until := "until it is revoked"
	if !key.ExpiresAt.IsZero() {
		until = "until " + key.ExpiresAt.UTC().Format(time.RFC3339)
	}

	k.printNote("Created key %s: tenant %s, scopes %s, valid %s. Save it now; it will not be shown again.",
		key.Name, formatTenant(key.Tenant), strings.Join(key.Scopes, "+"), until)
	return nil
}

func (k *keyTool) printNote(format string, args ...any) {
	_, _ = fmt.Fprintf(k.process.Stderr, format+"\n", args...)
}

func (k *keyTool) revoke(ctx context.Context, opts *keyArgs) error {
	revoked, found, err := k.table.Revoke(ctx, k.pool, opts.name, opts.reason)
	if err != nil {
		return err
	}
	if !found {
		return errNoSuchKey
	}

	if revoked == 0 {
		k.printNote("%s was already revoked.", opts.name)
		return nil
	}

	k.printNote("%s is revoked. All API servers will reject it within 5 seconds.", opts.name)
	return nil
}

func (k *keyTool) grant(ctx context.Context, opts *keyArgs) error {
	found, err := k.table.Grant(ctx, k.pool, opts.name, opts.reason)
	if errors.Is(err, notifyqtype.ErrKeysNotGranted) {
		return keyRefusal("the role is not allowed to grant this; use the role that runs migrations")
	}
	if err != nil {
		return err
	}
	if !found {
		return keyRefusal("no database role has this name")
	}

	k.printNote("The role %q can now create, rotate and revoke tenants' keys.", opts.name)
	return nil
}

// formatTenant formats a tenant name, making the empty tenant visible.
func formatTenant(tenant string) string {
	if tenant == "" {
		return "''"
	}
	return tenant
}

// listedKey is a line of list -o json.
type listedKey struct {
	Name       string     `json:"name"`
	Tenant     string     `json:"tenant"`
	Scopes     []string   `json:"scopes"`
	CreatedAt  time.Time  `json:"createdAt"`
	ExpiresAt  *time.Time `json:"expiresAt"`
	ReplacedAt *time.Time `json:"replacedAt"`
	RevokedAt  *time.Time `json:"revokedAt"`
}

func (k *keyTool) list(ctx context.Context, opts *keyArgs) error {
	all, err := k.table.List(ctx, k.pool)
	if err != nil {
		return err
	}
	if opts.json {
		return k.listJSON(all)
	}

	formatTime := func(t time.Time) string {
		if t.IsZero() {
			return "-"
		}
		return t.UTC().Format(time.RFC3339)
	}

	table := tabwriter.NewWriter(k.process.Stdout, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(table, "NAME\tTENANT\tSCOPES\tCREATED\tREPLACED\tEXPIRES\tREVOKED")
	for i := range all {
		key := &all[i]
		cells := []string{
			key.Name,
			formatTenant(key.Tenant),
			strings.Join(key.Scopes, "+"),
			formatTime(key.CreatedAt),
			formatTime(key.ReplacedAt),
			formatTime(key.ExpiresAt),
			formatTime(key.RevokedAt),
		}
		_, _ = fmt.Fprintln(table, strings.Join(cells, "\t"))
	}

	return table.Flush()
}

func (k *keyTool) listJSON(all []store.APIKey) error {
	optional := func(t time.Time) *time.Time {
		if t.IsZero() {
			return nil
		}
		t = t.UTC()
		return &t
	}

	lines := json.NewEncoder(k.process.Stdout)
	lines.SetEscapeHTML(false)

	for i := range all {
		key := &all[i]
		listed := listedKey{
			Name:       key.Name,
			Tenant:     key.Tenant,
			Scopes:     key.Scopes,
			CreatedAt:  key.CreatedAt.UTC(),
			ExpiresAt:  optional(key.ExpiresAt),
			ReplacedAt: optional(key.ReplacedAt),
			RevokedAt:  optional(key.RevokedAt),
		}
		if err := lines.Encode(listed); err != nil {
			return err
		}
	}
	return nil
}

package app

// Help texts of the keys subcommands.
const keysHelp = `notifyq-api keys creates, lists, rotates and revokes API keys. Stored keys work alongside those in API_KEYS,
and changes take effect without a restart.

Usage:
  notifyq-api keys create NAME -tenant TENANT -scopes SCOPES [-expires TIME]
  notifyq-api keys list [-o json]
  notifyq-api keys rotate NAME [-grace TIME]
  notifyq-api keys revoke NAME
  notifyq-api keys grant ROLE

DATABASE_URL and DATABASE_SCHEMA select the database. All commands except list require the role that runs migrations.
The audit log records each change, with that role as its actor. Run a command with -help for details.

Exit codes:
  0  success
  1  failure: the database is unavailable or rejected the request, or the name is already in use
  2  invalid settings or arguments
  3  API key not found
`

const createHelp = `notifyq-api keys create generates a key and prints it to standard output. The key is shown only once.

  notifyq-api keys create ann -tenant '' -scopes read+operate -expires 90d
  notifyq-api keys create billing -tenant '' -scopes schedule > billing.key

NAME identifies the key in logs and in the audit log. Use up to 64 lowercase letters, digits and ._- characters.

  -tenant TENANT  the tenant whose jobs the key can access; '*' for all tenants, or '' if you have no tenants
  -scopes SCOPES  one or more of schedule, read, reveal, operate, users, webhooks and tenants, joined by +;
                  tenants needs -tenant '*'
  -expires TIME   the key's lifetime, such as 90d or 12h (default: valid until revoked)
  -reason TEXT    the reason to record in the audit log
`

const listHelp = `notifyq-api keys list shows active, expired and revoked keys. It never shows their secret values.

  notifyq-api keys list
  notifyq-api keys list -o json

  -o json         print one JSON object per line, with RFC 3339 timestamps
`

const rotateHelp = `notifyq-api keys rotate replaces a key and prints the new one to standard output. The new key is shown only once.
It has the same name, tenant, scopes and lifetime as the old key.

  notifyq-api keys rotate ann
  notifyq-api keys rotate ann -grace 1h > ann-next.key

  -grace TIME     how long the old key stays valid, such as 7d or 1h; use 0 if it has leaked (default: 24h)
  -reason TEXT    the reason to record in the audit log
`

const revokeHelp = `notifyq-api keys revoke invalidates a key and any older keys that it replaced. All API servers reject them
within five seconds.

  notifyq-api keys revoke ann

  -reason TEXT    the reason to record in the audit log
`

const grantHelp = `notifyq-api keys grant lets the service's database role create, rotate and revoke tenants' keys, for callers with
the scope tenants. The role still cannot change keys for all tenants.

  notifyq-api keys grant notifyq_app

  -reason TEXT    the reason to record in the audit log
`

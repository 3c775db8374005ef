package app

import (
	"errors"
	"net"
	"syscall"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/migrate"
)

// SQLSTATE codes that have their own description.
const (
	codeInvalidPassword       = "28P01"
	codeInvalidAuthorization  = "28000"
	codeUnknownDatabase       = "3D000"
	codeInsufficientPrivilege = "42501"
)

// describeDatabaseError describes a database error safely. PostgreSQL's messages can quote values, and connection errors name users
// and hosts.
func describeDatabaseError(err error) string {
	var schemaErr *schema.Error
	switch {
	case errors.As(err, &schemaErr):
		return schemaErr.Error()
	case errors.Is(err, migrate.ErrPooled):
		return "DATABASE_URL: points to a pooler that refuses transactions or a connection parameter; give migrations a direct connection"
	case errors.Is(err, migrate.ErrLocked):
		return migrate.ErrLocked.Error() + ", or another session holds a table lock; try again when it has finished"
	}

	switch code := store.Code(err); code {
	case codeInvalidPassword, codeInvalidAuthorization:
		return "DATABASE_URL: the server rejected the user name or password (" + code + ")"
	case codeUnknownDatabase:
		return "DATABASE_URL: the database does not exist (" + code + ")"
	case codeInsufficientPrivilege:
		return "the role lacks the privilege to create the schema or alter its tables (" + code + ")"
	case "":
		return describeClientError(err)
	default:
		return store.Describe(err)
	}
}

// describeClientError describes an error that has no SQLSTATE code.
func describeClientError(err error) string {
	var (
		errno  syscall.Errno
		dnsErr *net.DNSError
	)

	switch {
	case errors.As(err, &dnsErr):
		return "DATABASE_URL: cannot resolve the host name"
	case errors.As(err, &errno):
		return "DATABASE_URL: cannot connect to the server: " + errno.Error()
	default:
		return store.Describe(err)
	}
}

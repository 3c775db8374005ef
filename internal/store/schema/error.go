package schema

import (
	"fmt"
	"strings"

	"github.com/notifyq/notifyq/notifyqtype"
)

// Problem is a reason why a schema can't be used.
type Problem int

// Problems, in the order in which they are checked.
const (
	NameInvalid Problem = iota + 1
	EncodingNotUTF8
	ClientEncodingNotUTF8
	SchemaMissing
	RightMissing // Role lacks the privilege Right on Object, or on the schema if Object is empty
	VersionMissing
	Outdated // Found is less than Version
	ObjectMissing
	RowsHidden  // row level security hides Object's rows from Role
	RoleMissing // the grantee Role does not exist
	NamesTaken  // Object lists the application's objects whose names a migration needs
	ServerTooOld
	ReadOnly
	CannotCreate   // Role lacks the CREATE privilege on the database Object
	DumpIncomplete // the schema has no version, and lacks Object
)

// Error describes why a schema cannot be used and how to fix it.
type Error struct {
	Problem  Problem
	Schema   string
	Object   string // of RightMissing, ObjectMissing, NamesTaken, CannotCreate and DumpIncomplete
	Right    string // of RightMissing, such as SELECT
	Role     string // of RightMissing, RowsHidden, RoleMissing and CannotCreate
	Encoding string // of EncodingNotUTF8 and ClientEncodingNotUTF8
	Found    int    // of Outdated
}

func (e *Error) Error() string {
	switch e.Problem {
	case NameInvalid:
		return fmt.Sprintf("schema name %q must match [a-z_][a-z0-9_]*, be at most %d bytes and not begin with pg_",
			e.Schema, maxNameBytes)

	case EncodingNotUTF8:
		return fmt.Sprintf("the database's encoding is %s, but UTF8 is required; create the database with "+
			"ENCODING 'UTF8' TEMPLATE template0", e.Encoding)

	case ClientEncodingNotUTF8:
		return fmt.Sprintf("the connection's client_encoding is %s, but UTF8 is required; remove it from the connection "+
			"string, or set it to UTF8 for the role and the database", e.Encoding)

	case SchemaMissing:
		return fmt.Sprintf("schema %s does not exist; run the migrations", e.Schema)

	case RightMissing:
		return e.describeMissingRight()

	case VersionMissing:
		return fmt.Sprintf("table %s.%s does not exist; run the migrations", e.Schema, VersionTable)

	case Outdated:
		if e.Found == 0 {
			return fmt.Sprintf("schema %s has no version, as after loading a schema-only dump; run the migrations to restore it", e.Schema)
		}
		return fmt.Sprintf("schema %s has version %d, but at least %d is required; run the migrations", e.Schema, e.Found,
			Version)

	case ObjectMissing:
		return fmt.Sprintf("%s.%s does not exist, although %s.%s lists its migration as applied; is the schema shared with "+
			"another application?", e.Schema, e.Object, e.Schema, VersionTable)

	case RowsHidden:
		return fmt.Sprintf("row level security hides all rows of %s.%s from role %s; disable it for notifyq's tables or create a policy",
			e.Schema, e.Object, e.Role)

	case RoleMissing:
		return fmt.Sprintf("role %s does not exist; create it before granting it access to schema %s", e.Role, e.Schema)

	case NamesTaken:
		return fmt.Sprintf("schema %s already has objects with names that notifyq needs: %s; is the schema shared with another "+
			"application? Install notifyq in a separate schema (DATABASE_SCHEMA or Options.Schema), or rename those objects "+
			"to keep an existing installation", e.Schema, e.Object)

	case ServerTooOld:
		return "PostgreSQL 14 or later is required"

	case ReadOnly:
		return fmt.Sprintf("cannot migrate schema %s because the session is read-only: the server is a standby, or "+
			"default_transaction_read_only is set", e.Schema)

	case CannotCreate:
		return fmt.Sprintf("schema %s does not exist, and role %s lacks the CREATE privilege on database %s; grant it, or create "+
			"the schema with that role as its owner", e.Schema, e.Role, e.Object)

	case DumpIncomplete:
		return fmt.Sprintf("schema %s has no version and lacks %s, so it was probably loaded from an incomplete dump "+
			"such as Rails's schema.rb; load a pg_dump (structure.sql) instead, or drop the schema if it holds no jobs and migrate again",
			e.Schema, e.Object)

	default:
		return fmt.Sprintf("schema %s: problem %d", e.Schema, int(e.Problem))
	}
}

func (e *Error) describeMissingRight() string {
	const advice = "run the grants: migrate with DATABASE_GRANT_TO or Options.GrantTo"

	switch {
	case e.Object != "":
		return fmt.Sprintf("role %s lacks the %s privilege on %s.%s; %s", e.Role, e.Right, e.Schema, e.Object, advice)
	case e.Right == "USAGE":
		return fmt.Sprintf("role %s lacks the %s privilege on schema %s; %s", e.Role, e.Right, e.Schema, advice)
	default: // CREATE, which none of the grants gives
		return fmt.Sprintf("role %s lacks the %s privilege on schema %s", e.Role, e.Right, e.Schema)
	}
}

// Command returns the shell command that fixes the problem. It prefixes the migrate command with the environment
// variables needed to grant privileges and to select a non-default schema.
func (e *Error) Command(migrate string) string {
	if e.Problem == RightMissing {
		migrate = "DATABASE_GRANT_TO=" + shellWord(e.Role) + " " + migrate
	}
	if e.Schema != "" && e.Schema != Default {
		migrate = "DATABASE_SCHEMA=" + shellWord(e.Schema) + " " + migrate
	}
	return migrate
}

// shellWord quotes name for a shell if necessary. PostgreSQL names can contain any character.
func shellWord(name string) string {
	if strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.") == "" {
		return name
	}
	return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}

// Is makes errors.Is(err, notifyqtype.ErrSchema) hold.
func (e *Error) Is(target error) bool { return target == notifyqtype.ErrSchema }

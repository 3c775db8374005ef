package store

import (
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// traits caches properties of a connection, because reading its configuration makes a copy.
type traits struct {
	textual bool // uses the text format
	since17 bool // PostgreSQL 17 or later
	since   time.Time
}

const traitsKey = "notifyq: traits"

func traitsOf(conn *pgx.Conn) traits {
	data := conn.PgConn().CustomData()
	is, known := data[traitsKey].(traits)
	if !known {
		mode := conn.Config().DefaultQueryExecMode
		is = traits{
			textual: mode == pgx.QueryExecModeExec || mode == pgx.QueryExecModeSimpleProtocol,
			since17: major(conn.PgConn().ParameterStatus("server_version")) >= 17,
			since:   time.Now(),
		}
		data[traitsKey] = is
	}
	return is
}

// major is the first number of a version such as 17.2 (Debian 17.2-1) or 18beta1.
func major(version string) int {
	end := strings.IndexFunc(version, func(r rune) bool { return r < '0' || r > '9' })
	if end < 0 {
		end = len(version)
	}
	n, _ := strconv.Atoi(version[:end])
	return n
}

package reports

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

func TestSystemTimeoutIsBlamedOnlyOnADatabaseThatDoesNotRespond(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	late, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	respond := func(pool *pgxpool.Pool) string {
		client := must(notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema})))
		h := must(New(Config{Client: client})).(*handler)
		_, err := h.record(late, "generic", notifyq.ChannelEmail, []notifyq.Report{{Kind: notifyq.ReportBounced, Address: "ann@example.test"}})
		require.Error(t, err)
		w := httptest.NewRecorder()
		writeError(w, post("/generic", ""), err)
		require.Equal(t, http.StatusServiceUnavailable, w.Code)
		return w.Body.String()
	}
	closed := must(pgxpool.NewWithConfig(t.Context(), db.Pool.Config()))
	closed.Close()
	require.Contains(t, respond(closed), `"database_unavailable"`)
	for range 30 { // a probe can itself time out on a busy machine
		if body := respond(db.Pool); strings.Contains(body, `"overloaded"`) {
			return
		}
	}
	t.Fatal("the timeout was blamed on the database")
}

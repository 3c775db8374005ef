package store

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// Only the name of its table access method distinguishes an engine such as OrioleDB from PostgreSQL.
func TestClaimsOmitRowLocationsOnOtherStorageEngines(t *testing.T) {
	t.Parallel()
	url := dbtest.NewDatabase(t)
	admin, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	_, err = admin.Exec(t.Context(), `create access method other type table handler heap_tableam_handler`)
	admin.Close()
	require.NoError(t, err)
	cfg, err := pgxpool.ParseConfig(url)
	require.NoError(t, err)
	cfg.ConnConfig.RuntimeParams["default_table_access_method"] = "other"
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	sql, err := migrate.SQL("notifyq")
	require.NoError(t, err)
	_, err = pool.Exec(t.Context(), sql)
	require.NoError(t, err)

	s := New("notifyq", Guards{})
	job := claimOne(t, s, pool)
	require.False(t, job.Location.Valid)
	engine, err := s.Engine(t.Context(), pool)
	require.NoError(t, err)
	require.NotEmpty(t, engine)
}

func TestHintsCanBeForced(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	for hints, located := range map[Hints]bool{HintsOn: true, HintsOff: false} {
		s := New(db.Schema, Guards{})
		s.SetHints(hints)
		_, err := s.Engine(t.Context(), db.Pool) // must not override the setting
		require.NoError(t, err)
		require.Equal(t, located, claimOne(t, s, db.Pool).Location.Valid)
	}
}

// claimOne schedules a job, claims it and records that it was sent.
func claimOne(t *testing.T, s *Store, pool *pgxpool.Pool) Claimed {
	t.Helper()
	asked := NewJob{
		Key: uuid.NewString(), Recipient: "r", RecipientKey: "r", Channel: "EMAIL", Payload: []byte("{}"), Fingerprint: []byte("f"),
		Priority: 2, MaxAttempts: 1,
	}
	_, err := s.InsertCommitted(t.Context(), pool, []NewJob{asked}, []int{0}, Handoff{}, 0)
	require.NoError(t, err)
	by := Claimant{Worker: "w", Token: uuid.New(), Lease: time.Minute}
	jobs, err := s.Claim(t.Context(), pool, by, Lane{Channel: "EMAIL", Limit: 1, Ranges: []Range{{Priority: 2, Limit: 1}}})
	require.NoError(t, err)
	require.Len(t, jobs, 1)
	done, err := s.Record(t.Context(), pool, &Batch{Sent: []Sent{{ID: jobs[0].ID, Token: by.Token, Location: jobs[0].Location}}})
	require.NoError(t, err)
	require.Equal(t, []uuid.UUID{jobs[0].ID}, done)
	return jobs[0]
}

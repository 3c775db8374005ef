package api_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/users"
	"github.com/notifyq/notifyq/users/api"
)

func TestItemsAreSelectedAndRetracted(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s, inbox := serve(t), "/users/"+ann+"/inbox"
	const notice = `{"idempotencyKey": "k", "category": "mention", "group": "g", "data": {"issue": "x"}, "extra": {"INBOX": {"data": {"id": 7}}}, "to": `
	require.Contains(t, s.ok(acme, "POST /notices", notice+`[]}`), "has no users")
	s.ok(acme, "POST /notices", notice+`["`+ann+`"]}`)
	for _, query := range []string{"key=k", "group=g", "category=mention"} {
		body := s.ok(acme, "GET "+inbox+"?"+query, "")
		require.Contains(t, body, `"data":{"id":7}`)
		require.Contains(t, body, `"key":"k","group":"g"`)
	}
	require.Contains(t, s.ok(acme, "GET "+inbox+"?group=other", ""), `"items":[]`)
	require.Equal(t, "key", s.refused(acme, "GET "+inbox+"?key=k&group=g", "", http.StatusBadRequest, "invalid_request").Errors[0].Field)
	require.JSONEq(t, `{"changed": 1}`, s.ok(acme, "POST "+inbox+"/mark", `{"state": "read", "group": "g"}`))

	refusal := s.do(acme, "POST /notifications/cancel-by-key", `{"idempotencyKey": "k"}`)
	require.Equal(t, http.StatusNotFound, refusal.Code)
	require.Contains(t, refusal.Body.String(), "POST /notices/retract")
	require.Contains(t, s.ok("rival:schedule", "POST /notices/retract", `{"group": "g"}`), `"warning"`)
	require.JSONEq(t, `{"notices": 1, "items": 1, "cancelled": 1, "inFlight": 0}`, s.ok(acme, "POST /notices/retract", `{"group": "g"}`))
	require.Contains(t, s.ok(acme, "POST /notices", notice+`["`+ann+`"]}`), `"retracted":true`)
	s.ok(acme, "POST /notices/retract", `{"idempotencyKey": "k"}`) // a repeat changes nothing
	entries := parse[struct {
		Items []struct {
			Tenant, Group, Actor string
			Affected             int
		}
	}](t, s.ok("*:read", "GET /audit-log?action=retract", "")).Items
	require.Equal(t, "[{acme g test 1}]", fmt.Sprint(entries))
	require.Equal(t, "idempotencyKey", s.refused(acme, "POST /notices/retract", `{}`, http.StatusBadRequest, "invalid_request").Errors[0].Field)
}

func TestRetractionMustNameATenantOnceTenantsExist(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	s.ok(acme, "POST /notices", `{"idempotencyKey": "k", "category": "mention", "group": "g", "data": {"issue": "x"}, "to": ["`+ann+`"]}`)

	const backend = "*:schedule+tenants"
	const group = `{"group": "g"}`
	require.Equal(t, "tenant", s.refused(backend, "POST /notices/retract", group, http.StatusBadRequest, "invalid_request").Errors[0].Field)
	require.Contains(t, s.ok(backend, "POST /notices/retract?noTenant=true", group), `"notices":0`)
	require.Contains(t, s.ok("*:schedule", "POST /notices/retract", group), `"notices":0`, "this key cannot name another tenant")
	require.Contains(t, s.ok(backend, "POST /notices/retract?tenant=acme", group), `"notices":1`)
}

func TestNoticesAreRetractedForOneUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	s.ok(acme, "PUT /users/ben", "{}")
	s.ok(acme, "POST /notices", `{"idempotencyKey": "k", "category": "mention", "group": "g", "data": {"issue": "x"}, "to": ["`+ann+`", "ben"]}`)

	const group = `{"group": "g", "reason": "left"}`
	retract := "POST /users/" + ann + "/retract"
	require.Contains(t, s.refused(acme, "POST /users/nobody/retract", group, http.StatusNotFound, "not_found").Detail, "user")
	require.Equal(t, "idempotencyKey", s.refused(acme, retract, `{}`, http.StatusBadRequest, "invalid_request").Errors[0].Field)
	require.NotEqual(t, http.StatusOK, s.do(acme, "POST /users//retract", group).Code)
	s.refused(acme, "POST /notices/retract", `{"group": "g", "user": "ben"}`, http.StatusBadRequest, "invalid_request")
	require.Contains(t, s.ok(acme, retract, `{"group": "typo"}`), `"warning"`)

	require.JSONEq(t, `{"notices": 1, "items": 1, "cancelled": 1, "inFlight": 0}`, s.ok(acme, retract, group))
	require.Contains(t, s.ok(acme, "GET /users/"+ann+"/inbox", ""), `"items":[]`)
	require.Contains(t, s.ok(acme, "GET /users/ben/inbox", ""), `"key":"k"`)

	entries := parse[struct {
		Items []struct{ Tenant, Group, User, Actor, Reason string }
	}](t, s.ok("*:read+users+tenants", "GET /audit-log?action=retract_for_user", "")).Items
	require.Equal(t, "[{acme g "+ann+" test left}]", fmt.Sprint(entries))
}

func TestARetractionOutlastsTheUsualTimeout(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	var deadline atomic.Pointer[time.Time]
	cfg := db.Pool.Config()
	cfg.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
		if at, ok := ctx.Deadline(); ok {
			deadline.Store(&at)
		}
		return true, nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	log := slog.New(slog.DiscardHandler)
	queue, err := notifyq.NewClient(pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema, Logger: log}))
	require.NoError(t, err)
	people, err := users.New(pool, queue, users.Config{})
	require.NoError(t, err)
	s, began := &server{t: t}, time.Now()
	s.handler, err = api.New(api.Config{Config: httpapi.Config{Client: queue, Authenticate: authenticate, Logger: log, Timeout: time.Minute}, Users: people})
	require.NoError(t, err)
	s.ok(acme, "POST /notices/retract", `{"group": "g"}`)
	require.GreaterOrEqual(t, deadline.Load().Sub(began), 15*time.Minute)
}

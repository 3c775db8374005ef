//go:build system

package httpapi_test

import (
	"encoding/json"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestSystemSlowValidationIsNotBlamedOnTheDatabase(t *testing.T) {
	t.Parallel()
	const timeout = time.Second
	db := dbtest.New(t)
	slow, err := notifyq.NewClient(db.Pool, notifyq.ClientConfig{Schema: db.Schema, Payloads: map[notifyq.Channel]func(json.RawMessage) error{
		notifyq.ChannelEmail: func(json.RawMessage) error { time.Sleep(timeout + timeout/4); return nil },
	}})
	require.NoError(t, err)
	id, err := slow.StoreContent(t.Context(), "news")
	require.NoError(t, err)
	s := serveOn(t, db, func(c *standalone.Config) { c.Client, c.Timeout, c.PoolSize = slow, timeout, 1 })
	plain, referring := body("channel", `"EMAIL"`), body("channel", `"EMAIL"`, "payload", `{"html":{"$contentRef":"`+id+`"}}`)
	requests := [][2]string{ // only one of the last three gets the connection slot
		{"/notifications", plain},
		{"/notifications", referring},
		{"/notifications/batch", `{"notifications":[` + plain + `]}`},
		{"/notifications/batch", `{"notifications":[` + referring + `,` + referring + `]}`},
	}
	responses := make([]testResponse, len(requests))
	var all sync.WaitGroup
	for i, r := range requests {
		all.Go(func() { responses[i] = s.post(t, r[0], r[1]) })
	}
	all.Wait()
	responses[0].requireProblem(t, http.StatusServiceUnavailable, "overloaded")
	for _, a := range responses[1:] {
		require.Contains(t, []string{"overloaded", "too_many_requests"}, a.object(t)["code"], a.body)
	}
	s.post(t, requests[3][0], requests[3][1]).requireProblem(t, http.StatusServiceUnavailable, "overloaded")
	require.Zero(t, s.stored(t))
}

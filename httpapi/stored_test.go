package httpapi_test

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/server/standalone"
)

// storedKeys moves the keys that keys configures into the database.
func storedKeys(keys func(*standalone.Config)) func(*standalone.Config) {
	return func(c *standalone.Config) {
		keys(c)
		known := auth.Known{Ever: true, Keys: c.Keys}
		c.Keys, c.Stored = nil, auth.NewRing(func(context.Context) (auth.Known, error) { return known, nil })
	}
}

// ring is a fake key store whose reads return the test's current values immediately.
type ring struct {
	mu    sync.Mutex
	known auth.Known
	err   error
}

func (r *ring) read(context.Context) (auth.Known, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.known, r.err
}

func TestKeyIsRequiredOnceOneWasStored(t *testing.T) {
	t.Parallel()
	const keyOfSettings = "of-settings-0123456789"
	errDown := errors.New("away")
	for name, c := range map[string]struct {
		known       auth.Known
		err         error
		set, public bool // a key is configured; the address is public
		none, wrong int  // statuses for a request without a key and with an unknown key
	}{
		"none is stored":                      {none: 200, wrong: 200},
		"one is revoked":                      {known: auth.Known{Ever: true}, none: 401, wrong: 401},
		"keys are unreadable":                 {err: errDown, none: 503, wrong: 503},
		"none is stored, and others can call": {public: true, none: 401, wrong: 401},
		"the settings have one":               {set: true, none: 401, wrong: 401},
		"keys are set, and unreadable":        {set: true, err: errDown, none: 401, wrong: 503},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, func(cfg *standalone.Config) {
				cfg.Stored = auth.NewRing((&ring{known: c.known, err: c.err}).read)
				cfg.Public = c.public
				if c.set {
					keys(t, keyOfSettings+":acme:read")(cfg)
				}
			})
			codes := map[int]string{401: "unauthorized", 503: "database_unavailable"}
			for _, asked := range []struct {
				headers []string
				want    int
			}{{nil, c.none}, {bearer("unknown-0123456789"), c.wrong}} {
				a := s.get(t, "/notifications", asked.headers...)
				require.Equal(t, asked.want, a.status, a.body)
				if code := codes[asked.want]; code != "" {
					a.requireProblem(t, asked.want, code)
				}
			}
			if c.set {
				require.Equal(t, http.StatusOK, s.get(t, "/notifications", bearer(keyOfSettings)...).status)
			}
		})
	}
}

func TestRecordShowsTheNameOfAStoredKey(t *testing.T) {
	t.Parallel()
	known := auth.Known{Ever: true, Keys: []auth.Key{auth.Stored("ann", "*", []string{"operate", "teleport"}, auth.Hash(acmeAll), time.Time{})}}
	s := serve(t, func(c *standalone.Config) { c.Stored = auth.NewRing((&ring{known: known}).read) })
	require.Equal(t, http.StatusOK, s.post(t, "/channels/SMS/pause", `{"reason":"broken"}`, bearer(acmeAll)...).status)
	var actor string
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), "select actor from "+s.db.Schema+".operations").Scan(&actor))
	require.Equal(t, "ann", actor)
	require.NotContains(t, s.logs.String(), acmeAll)
}

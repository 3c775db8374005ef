package httpapi_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/test/exampledb"
)

type account struct{ ID, Organization string }

// findAccount stands in for your service's authentication.
func findAccount(r *http.Request) (account, bool) {
	if r.Header.Get("Authorization") != "Bearer example-token" {
		return account{}, false
	}

	return account{ID: "billing", Organization: "acme"}, true
}

// Mount the API under /queue and restrict each caller to its own tenant.
//
// exampledb.Open stands for your setup code: pgxpool.New, migrate.Up and notifyq.NewClient.
func Example() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx)
	defer cleanup()

	authenticate := func(r *http.Request) (httpapi.Identity, error) {
		account, ok := findAccount(r) // your own session or token check
		if !ok {
			return httpapi.Identity{}, httpapi.ErrUnauthenticated
		}

		return httpapi.Identity{
			Actor:  account.ID,
			Tenant: account.Organization,
			Scopes: []httpapi.Scope{httpapi.ScopeSchedule, httpapi.ScopeRead},
		}, nil
	}

	api, err := httpapi.New(httpapi.Config{
		Client:       client,
		Authenticate: authenticate,
		Channels:     []notifyq.Channel{notifyq.ChannelEmail},
		PoolSize:     int(pool.Config().MaxConns),
	})
	if err != nil {
		log.Fatal(err)
	}

	mux := http.NewServeMux()
	mux.Handle("/queue/", http.StripPrefix("/queue", api))

	// An unknown token is rejected, and a valid one still lacks the scope to pause a channel.
	for _, token := range []string{"unknown", "example-token"} {
		r := httptest.NewRequest(http.MethodPost, "/queue/channels/EMAIL/pause", nil)
		r.Header.Set("Authorization", "Bearer "+token)

		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r)
		fmt.Println(w.Code, http.StatusText(w.Code))
	}

	// Output:
	// 401 Unauthorized
	// 403 Forbidden
}

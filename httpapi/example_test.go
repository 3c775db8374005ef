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
	return account{ID: "billing", Organization: "acme"}, r.Header.Get("Authorization") == "Bearer example-token"
}

// Mount the API under /queue and restrict each caller to its own tenant.
//
// exampledb.Open stands for your setup code: pgxpool.New, migrate.Up and notifyq.NewClient.
func Example() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx)
	defer cleanup()
	mux := http.NewServeMux()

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
	mux.Handle("/queue/", http.StripPrefix("/queue", api))

	// An unknown token is rejected, and a valid one still lacks the scope to pause a channel.
	for _, token := range []string{"unknown", "example-token"} {
		r, w := httptest.NewRequest(http.MethodPost, "/queue/channels/EMAIL/pause", nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+token)
		mux.ServeHTTP(w, r)
		fmt.Println(w.Code, http.StatusText(w.Code))
	}
	// Output:
	// 401 Unauthorized
	// 403 Forbidden
}

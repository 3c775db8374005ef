package api_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/users"
	"github.com/notifyq/notifyq/users/api"
)

// Serve the HTTP API with the routes for users, and let a tenant's backend store a user.
//
// exampledb.Open stands for your setup code: pgxpool.New, migrate.Up and notifyq.NewClient.
func ExampleNew() {
	ctx := context.Background()
	pool, client, cleanup := exampledb.Open(ctx)
	defer cleanup()

	people, err := users.New(pool, client, users.Config{})
	if err != nil {
		panic(err)
	}

	authenticate := func(r *http.Request) (httpapi.Identity, error) {
		if r.Header.Get("Authorization") != "Bearer example-token" { // your own token check
			return httpapi.Identity{}, httpapi.ErrUnauthenticated
		}
		return httpapi.Identity{Actor: "backend", Tenant: "acme", Scopes: []httpapi.Scope{httpapi.ScopeUsers}}, nil
	}

	handler, err := api.New(api.Config{
		Config: httpapi.Config{Client: client, Authenticate: authenticate},
		Users:  people,
	})
	if err != nil {
		panic(err)
	}

	body := strings.NewReader(`{"name":"Ann","addresses":{"EMAIL":"ann@example.com"}}`)
	r := httptest.NewRequest(http.MethodPut, "/users/u42", body)
	r.Header.Set("Authorization", "Bearer example-token")
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	handler.ServeHTTP(w, r)
	fmt.Println(w.Code, http.StatusText(w.Code))

	user, err := people.ForTenant("acme").Get(ctx, "u42")
	if err != nil {
		panic(err)
	}

	fmt.Println(user.Name, user.Addresses)
	// Output:
	// 200 OK
	// Ann map[EMAIL:ann@example.com]
}

package console_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/exampledb"
)

// Mount the console under /queue, and show each person only their own tenant.
//
// exampledb.Open stands for your setup code: pgxpool.New, migrate.Up and notifyq.NewClient.
func ExampleHandler() {
	ctx := context.Background()
	_, client, cleanup := exampledb.Open(ctx)
	defer cleanup()

	// This map stands for your service's sessions.
	tenants := map[string]string{"anns-session": "acme"}
	mux := http.NewServeMux()
	mux.Handle("/queue/", http.StripPrefix("/queue", console.Handler(client, console.Options{
		Viewer: func(r *http.Request) (console.Viewer, error) {
			session, err := r.Cookie("session")
			if err != nil {
				return console.Viewer{}, err
			}

			tenant, ok := tenants[session.Value]
			if !ok {
				return console.Viewer{}, errors.New("not signed in")
			}
			return console.Viewer{Actor: "ann", Tenant: &tenant, NoReveal: true}, nil
		},
	})))

	for _, session := range []string{"unknown", "anns-session"} {
		r := httptest.NewRequest(http.MethodGet, "/queue/", nil)
		r.AddCookie(&http.Cookie{Name: "session", Value: session})

		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r)
		fmt.Println(w.Code, http.StatusText(w.Code))
	}

	// Output:
	// 403 Forbidden
	// 200 OK
}

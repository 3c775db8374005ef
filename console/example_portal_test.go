package console_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// Let your customers manage their webhook endpoints under /settings/integrations.
//
// exampledb.Migrated stands for your setup code: pgxpool.New and migrate.Up.
func ExamplePortal() {
	pool, schema, cleanup := exampledb.Migrated()
	defer cleanup()

	sender, err := webhook.NewSender(webhook.SenderConfig{})
	if err != nil {
		panic(err)
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{
		Schema: schema,
		TenantWebhooks: &notifyq.TenantWebhooks{
			EncryptionKeys: []string{"MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}, // from your secret store
			Sender:         sender,
			Topics:         []string{"invoice.paid", "invoice.voided"},
		},
	})
	if err != nil {
		panic(err)
	}

	mux := http.NewServeMux()
	portal, err := console.Portal(client, console.PortalOptions{
		Customer: func(r *http.Request) (console.Customer, error) {
			user, err := signedInAdmin(r) // your own login; an error denies access
			if err != nil {
				return console.Customer{}, err
			}
			return console.Customer{Tenant: user.AccountID, Actor: user.ID}, nil
		},
		Name:    "Tracker",
		URL:     "https://app.example.com/settings",
		LogoURL: "https://app.example.com/logo.png",
		Color:   "#0f766e",
	})
	if err != nil {
		panic(err)
	}
	mux.Handle("/settings/integrations/", http.StripPrefix("/settings/integrations", portal))

	for _, session := range []string{"unknown", "anns-session"} {
		r := httptest.NewRequest(http.MethodGet, "/settings/integrations/webhooks?account=acme", nil)
		r.AddCookie(&http.Cookie{Name: "session", Value: session})

		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r)
		fmt.Println(w.Code, http.StatusText(w.Code))
	}

	// Output:
	// 403 Forbidden
	// 200 OK
}

type admin struct{ ID, AccountID string }

// signedInAdmin stands for your service's sessions.
func signedInAdmin(r *http.Request) (admin, error) {
	if session, err := r.Cookie("session"); err == nil && session.Value == "anns-session" {
		return admin{ID: "u42", AccountID: "acme"}, nil
	}
	return admin{}, errors.New("not signed in")
}

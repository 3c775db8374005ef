package docs_test

import (
	"net/http"

	"github.com/notifyq/notifyq/console"
)

// The snippet of docs/guides/investigate.md.
func _() {
	mux.Handle("/queue/", http.StripPrefix("/queue", console.Handler(client, console.Options{
		Viewer: func(r *http.Request) (console.Viewer, error) {
			user, err := signedIn(r) // your service's authentication; an error denies access
			if err != nil {
				return console.Viewer{}, err
			}
			if user.OnCall { // all tenants, with the right to reveal and to operate
				return console.Viewer{Actor: user.Name, AllTenants: true, MayOperate: true}, nil
			}
			return console.Viewer{Actor: user.Name, Tenant: &user.Tenant, NoReveal: true}, nil
		},
	})))
}

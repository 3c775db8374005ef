package api_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyAnOperatorsErasureHashesASuppressionForAllTenants(t *testing.T) {
	t.Parallel()
	const operator = backend + "+read"

	for _, erasure := range []struct{ request, body string }{
		{"POST /users/" + ann + "/erase?tenant=acme", `{}`},
		{"POST /recipients/erase", `{"recipient": "ann@example.com", "tenant": "acme"}`},
	} {
		s := serve(t)
		for _, kind := range []string{"manual", "bounce"} {
			s.ok(operator, "POST /suppressions", `{"channel": "EMAIL", "address": "ann@example.com", "allTenants": true,
				"type": "`+kind+`", "reason": "ann@example.com has called"}`)
		}

		list := s.ok(operator, "GET /suppressions", "")
		s.ok(acme, erasure.request, erasure.body)
		require.Equal(t, list, s.ok(operator, "GET /suppressions", ""))

		s.ok(acme, "PUT /users/"+ann, `{"addresses": {"EMAIL": "ann@example.com"}}`)
		s.ok(operator, erasure.request, erasure.body)
		tables, err := s.db.TablesWith(t.Context(), "ann@example.com")
		require.NoError(t, err)
		require.Empty(t, tables)

		found := s.ok(operator, "POST /suppressions/search", `{"address": "ann@example.com"}`)
		require.Len(t, parse[struct{ Items []struct{} }](t, found).Items, 2, "both entries still apply")
	}
}

package api_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestCategoryChangesAreAuditedWithTheirActor(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	s.ok(root, "PUT /categories/mention", `{"via": [{"channel": "INBOX"}, {"channel": "EMAIL", "offerDigestAt": "08:00", "offerQuietHours": true}]}`) // unchanged
	s.ok(root, "DELETE /categories/mention", "")
	type entry struct{ Action, Actor, Category string }
	log := parse[struct{ Items []entry }](t, s.ok("*:read", "GET /audit-log", ""))
	require.Equal(t, []entry{{"delete_category", "test", "mention"}, {"set_category", "test", "mention"}}, log.Items)
}

func TestAnUnusedExtraGetsAWarning(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	body := `{"idempotencyKey": "a", "category": "mention", "to": ["` + ann + `"], "data": {"issue": "a"}, "extra": {"SMS": {}}}`
	require.Contains(t, parse[struct{ Warning string }](t, s.ok(acme, "POST /notices", body)).Warning, "Extra[SMS] is ignored")
}

func TestACategoryWithoutAPolicyGetsAWarning(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t)
	warning := func() string {
		return parse[struct{ Warning string }](t, s.ok(root, "PUT /categories/login-code", `{"via": [{"channel": "EMAIL"}]}`)).Warning
	}
	require.Contains(t, warning(), "PUT /policies/login-code")

	s.ok(acme, "PUT /policies/login-code", `{}`)
	require.Contains(t, warning(), "has no policy", "an override serves only one tenant")

	s.ok(root, "PUT /policies/login-code", `{}`)
	require.Empty(t, warning())
}

func TestANoticeGetsItsCategorysPriorityAndSensitivity(t *testing.T) {
	t.Parallel()
	s := serve(t)
	s.ok(root, "PUT /categories/mention", `{"via": [{"channel": "EMAIL"}], "priority": "HIGH", "sensitive": true}`)

	type settings struct {
		Priority  string
		Sensitive bool
	}
	want := settings{"HIGH", true}
	require.Equal(t, want, parse[settings](t, s.ok(root, "GET /categories/mention", "")))

	body := `{"idempotencyKey": "a", "category": "mention", "to": ["` + ann + `"], "data": {"issue": "a"}}`
	job := parse[struct{ Jobs []string }](t, s.ok(acme, "POST /notices", body)).Jobs[0]
	require.Equal(t, want, parse[settings](t, s.ok("acme:read", "GET /notifications/"+job, "")))
}

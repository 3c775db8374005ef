package httpapi_test

import (
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNullIsTheSameAsAbsent(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	job := s.schedule(t, body("sendAt", "null", "delaySeconds", "null", "expiresAt", "null", "priority", "null", "maxAttempts", "null", "onAmbiguous", "null"))
	require.Equal(t, job, s.post(t, "/notifications", body()).object(t))
	s.schedule(t, body("idempotencyKey", `"delayed"`, "sendAt", "null", "delaySeconds", "60"))

	// Every route accepts null for every optional member that it documents.
	d := s.document(t)
	for path, operations := range d.Paths {
		for method, op := range operations {
			for _, content := range op.RequestBody.Content {
				ref, _ := content.Schema["$ref"].(string)
				model := d.Components.Schemas[strings.TrimPrefix(ref, "#/components/schemas/")]
				for _, name := range model.Required {
					delete(model.Properties, name)
				}
				target := strings.NewReplacer("{id}", "01890000-0000-7000-8000-000000000001", "{channel}", "SMS", "{name}", "x").Replace(path)
				absent := s.do(t, strings.ToUpper(method), target, "{}")
				for name := range model.Properties {
					null := s.do(t, strings.ToUpper(method), target, `{"`+name+`":null}`)
					require.Equal(t, absent.object(t)["errors"], null.object(t)["errors"], "%s %s", path, name)
				}
			}
		}
	}
}

func TestBatchItemThatIsNotStrictJSONFailsAlone(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	for i, c := range []struct{ item, field, rule string }{
		{body("payload", `{"text":"Thanks \ud83d"}`), "payload", "must not contain lone surrogates"},
		{body("payload", `"\u0000"`), "payload", "must not contain U+0000"},
		{body("payload", "1e400"), "payload", "must not contain numbers outside a double's range"},
		{body("recipient", "\"j\xf6rg@example.test\""), "recipient", "must be valid UTF-8"},
		{`{"channel":"SMS",` + body()[1:], "notification", "must not contain duplicate member names"},
		{`"\ud83d"`, "notification", "must not contain lone surrogates"},
	} {
		valid := func(key string) string { return body("idempotencyKey", strconv.Quote(key+strconv.Itoa(i))) }
		a := s.post(t, "/notifications/batch", `{"notifications":[`+valid("a")+","+c.item+","+valid("b")+"]}")
		require.Equal(t, http.StatusOK, a.status, a.body)
		require.Contains(t, a.body, `false},{"error":{"code":"invalid_json","errors":[{"field":"`+c.field+`","rule":"`+c.rule+`"}]}},{"id"`)
		require.Equal(t, 2*(i+1), s.stored(t))
	}
	s.post(t, "/notifications/batch", `{"notifications":[],"notifications":[]}`).requireProblem(t, http.StatusBadRequest, "invalid_json")
}

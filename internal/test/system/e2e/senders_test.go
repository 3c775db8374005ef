package e2e_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSystemStoredSendersApplyInAPIAndWorkersWithoutARestart(t *testing.T) {
	begin(t)
	const key = "backend-0123456789abcdef"
	s := assemble(t, 1, append(newMailServer(t, func(string) string { return "" }),
		"API_KEYS="+key+":*:tenants+read+operate", "CHANNELS=EMAIL", "EMAIL_SENDERS=shop=configured.example")...)
	backend := s.as(key)
	send := func(id, domain string) httpResponse {
		return backend.post("/notifications?tenant=shop", `{"idempotencyKey":"`+id+`","recipient":"ann@example.test","channel":"EMAIL",
			"payload":{"from":"a@`+domain+`","subject":"s","text":"t"}}`)
	}
	store := func(list string) {
		backend.do(http.MethodPut, "/tenants/shop/senders", `{"senders":`+list+`}`).want(http.StatusOK)
	}
	send("early", "stored.example").refused(http.StatusBadRequest, "invalid_request")
	store(`["stored.example"]`)
	for _, domain := range []string{"stored.example", "configured.example"} {
		id := send(domain, domain).want(http.StatusCreated).job().ID
		backend.ends(id, "SENT")
		require.NotContains(t, backend.get("/notifications/"+id).body, "from was replaced")
	}

	backend.post("/channels/EMAIL/pause", "").want(http.StatusOK)
	waiting := send("waiting", "stored.example").want(http.StatusCreated).job().ID
	store(`[]`)
	send("late", "stored.example").refused(http.StatusBadRequest, "invalid_request")
	send("stored.example", "stored.example").want(http.StatusOK) // a replay
	backend.post("/channels/EMAIL/resume", "").want(http.StatusOK)
	backend.ends(waiting, "FAILED")
}

package aws

import (
	"encoding/base64"
	"io"
	"net/http"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/awstest"
	"github.com/notifyq/notifyq/notifyqtest"
)

type harness struct {
	t         *testing.T
	server    *awstest.Server
	publisher *Publisher
}

func (h *harness) Publisher() notifyq.Publisher { return h.publisher }

func (h *harness) Behave(b notifyqtest.Behaviour) {
	switch b {
	case notifyqtest.Away:
		h.server.Stop()
		return
	case notifyqtest.Rejects:
		h.server.Use(refuseAll(http.StatusForbidden, "AccessDenied"))
	case notifyqtest.Silent:
		h.server.Use(func(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
			panic(http.ErrAbortHandler)
		})
	default:
		h.server.Use(nil)
	}
	h.server.Restart()
}

func refuseAll(status int, code string) awstest.Middleware {
	return func(w http.ResponseWriter, r *http.Request, _ http.Handler) { awstest.Refuse(w, r, status, code) }
}

func (h *harness) Received() []notifyq.Event {
	var events []notifyq.Event
	for _, m := range h.server.Messages() {
		body, err := base64.StdEncoding.DecodeString(m.Body)
		assert.NoError(h.t, err)
		events = append(events, notifyq.Event{ID: uuid.MustParse(m.Attributes["Notifyq-Id"]), Body: body, Headers: m.Attributes})
	}
	return events
}

func TestContract(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"sqs", "sns"} {
		for _, name := range []string{"events", "events.fifo"} {
			t.Run(service+"/"+name, func(t *testing.T) {
				t.Parallel()
				notifyqtest.TestPublisher(t, func(t *testing.T) notifyqtest.PublisherHarness {
					server := awstest.Start(t, name)
					publisher, _ := connect(t, server.URL(service, name, "body=base64"))
					return &harness{t: t, server: server, publisher: publisher}
				})
			})
		}
	}
}

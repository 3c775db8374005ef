package docs_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/rawemail"
	"github.com/notifyq/notifyq/providers/vendorhttp"
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

// Snippets from docs/providers/custom.md.

type Acme struct{ notifyq.ProviderFunc }

func NewAcme(url, token string, from message.Address) Acme {
	return Acme{func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		mail, err := message.ComposeEmail(d, from, nil) // or your *message.Senders
		if err != nil {
			return notifyq.Receipt{}, notifyq.Permanent(err)
		}

		body, _ := json.Marshal(mail) // use your vendor's format
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
		if err != nil {
			return notifyq.Receipt{}, notifyq.Misconfigured(errors.New("invalid URL"))
		}
		req.Header.Set("Authorization", "Bearer "+token)
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Idempotency-Key", d.Key.String())

		resp, err := vendorhttp.Send(http.DefaultTransport, req, d)
		if err != nil {
			return notifyq.Receipt{}, err
		}

		var sent struct{ ID string }
		if json.Unmarshal(resp.Body, &sent) != nil || sent.ID == "" {
			return notifyq.Receipt{}, notifyq.Ambiguous(errors.New("no message ID"))
		}
		return notifyq.Receipt{ProviderID: sent.ID, Warning: mail.Warning}, nil
	}}
}

func (Acme) CheckPayload(payload json.RawMessage) error {
	_, err := message.ParseEmail(payload)
	return err
}

func TestCustomProviderConforms(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider: func(url string) (notifyq.Provider, error) {
			return NewAcme(url, notifyqtest.Canary, message.Address{Email: "shop@example.com"}), nil
		},
		Notification: func(text string) notifyq.Delivery {
			payload, _ := message.Email{Subject: "Hi", Text: text}.Payload()
			return notifyq.Delivery{Recipient: "ann@example.com", Payload: payload}
		},
		Request: func(r *http.Request, body []byte) notifyqtest.Request {
			var m message.OutgoingEmail
			_ = json.Unmarshal(body, &m)
			return notifyqtest.Request{Key: r.Header.Get("Idempotency-Key"), Recipient: m.To.Email, Text: m.Text, Email: &m.Email}
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 200, Body: `{"id":"m1"}`, ProviderID: "m1"},
			notifyqtest.Rejects: {Status: 400, Body: notifyqtest.Canary},
			notifyqtest.Defers:  {Status: 429},
			notifyqtest.Bars:    {Status: 401},
		},
	}.Open)
}

// The tests of notifyqtest run the suite with this waiver.
var _ = notifyqtest.HTTPService{
	Waivers: map[string]string{"EmailKeepsTextBesideHTML": "Acme takes only one body"},
}

func TestCustomProviderSendsMIME(t *testing.T) {
	t.Parallel()
	type acmeRequest struct {
		MIME []byte
		To   []string
	}

	var sent acmeRequest
	deliver := func(d notifyq.Delivery, mail message.OutgoingEmail) (notifyq.Receipt, error) {
		raw, err := rawemail.Render(d, mail)
		if err != nil {
			return notifyq.Receipt{}, err
		}
		body, _ := json.Marshal(acmeRequest{MIME: raw.Data, To: raw.Recipients})

		return notifyq.Receipt{}, json.Unmarshal(body, &sent)
	}

	d := notifyq.Delivery{
		Key:       [16]byte{1},
		Recipient: "ann@example.com",
		Payload:   []byte(`{"subject":"Hi","text":"Hello","bcc":"bob@example.com"}`),
	}
	mail, err := message.ComposeEmail(d, message.Address{Email: "shop@example.com"}, nil)
	require.NoError(t, err)
	_, err = deliver(d, mail)
	require.NoError(t, err)

	received, err := notifyqtest.ReadMIME(sent.MIME, sent.To)
	require.NoError(t, err)
	require.Equal(t, "Hello", received.Text)
	require.Equal(t, mail.Bcc, received.Email.Bcc)
}

// acmeAnswering returns the guide's provider for a vendor that always gives one response.
func acmeAnswering(t *testing.T, status int, body string) Acme {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)

	return NewAcme(server.URL, "opensesame", message.Address{Email: "shop@example.com"})
}

func TestCustomProviderFailsOverAndExplainsItsErrors(t *testing.T) {
	t.Parallel()

	db := dbtest.New(t)
	acme := acmeAnswering(t, http.StatusServiceUnavailable, `{"message":"Down for maintenance: key opensesame cannot send to ann@example.com"}`)

	clientConfig := notifyq.ClientConfig{Schema: db.Schema}
	clientConfig.Payloads = map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: acme.CheckPayload}
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(clientConfig))
	require.NoError(t, err)

	mail := notifyq.Notification{
		IdempotencyKey: "no subject",
		Recipient:      "ann@example.com",
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{"text":"Hello"}`),
		MaxAttempts:    2,
	}
	_, err = client.Schedule(t.Context(), mail)
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	require.ErrorContains(t, err, "subject")

	send := func(key string, provider notifyq.ProviderConfig) notifyq.Job {
		mail.IdempotencyKey = key
		mail.Payload = []byte(`{"subject":"Welcome","text":"Hello"}`)
		scheduled, err := client.Schedule(t.Context(), mail)
		require.NoError(t, err)

		require.NoError(t, notifyqtest.RunDue(t.Context(), db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
			Schema:    db.Schema,
			Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: provider},
		})))

		job, err := client.Get(t.Context(), scheduled.ID)
		require.NoError(t, err)
		return job
	}

	job := send("failover", notifyq.ProviderConfig{Route: &notifyq.Route{Failover: []notifyq.ProviderConfig{
		{Name: "acme", Provider: acme},
		{Name: "backup", Provider: acmeAnswering(t, http.StatusOK, `{"id":"m1"}`)},
	}}})
	require.Equal(t, notifyq.StatusSent, job.Status)
	require.Equal(t, "backup", job.Provider)
	require.Equal(t, "m1", job.ProviderID)

	job = send("alone", notifyq.ProviderConfig{Provider: acme})
	require.Equal(t, "vendor: 503 Service Unavailable: Down for maintenance: key … cannot send to …", job.LastError)
	require.Equal(t, "503", job.ErrorCode)
}

package provider

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/message"
)

func TestSendersApplyAtSchedulingAndDelivery(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("unexpected request") }))
	defer server.Close()
	senders, err := message.NewSenders(map[string][]string{"acme": {"acme.test"}})
	require.NoError(t, err)
	body := []byte(`{"from":"a@other.test","subject":"s","text":"t"}`)
	for _, name := range []string{"smtp", "mailgun", "postmark", "resend", "sendgrid", "ses"} {
		s := settings.Settings{
			Provider: name, Channels: []notifyq.Channel{notifyq.ChannelEmail}, EmailSenders: senders, Vendors: vendors.Values{},
			SMTPURL: "smtp://" + server.Listener.Addr().String(), SMTPFrom: "a@shop.test",
		}
		if v := vendors.Find(name); v != nil {
			for _, setting := range v.Settings {
				s.Vendors[setting.Name] = setting.Valid()
			}
			s.Vendors[strings.ToUpper(name)+"_URL"] = server.URL
		}
		n := notifyq.Notification{Tenant: "acme", Channel: notifyq.ChannelEmail, Recipient: "a@x.test", Payload: body}
		require.ErrorContains(t, WithChecks(s, notifyq.ClientConfig{}).ValidateSender(n, nil), "Payload.from", name)

		set, err := New(s, nil, nil)
		require.NoError(t, err)
		p := set.Channels[n.Channel].Provider
		_, err = p.Deliver(t.Context(), notifyq.Delivery{Key: uuid.New(), Tenant: n.Tenant, Recipient: n.Recipient, Payload: body})
		require.ErrorContains(t, err, "from is not on the allow-list", name)
		if name == "postmark" || name == "resend" {
			require.Equal(t, 100, p.(notifyq.BatchProvider).MaxBatch())
		}
	}
}

func TestStoredSendersApplyWithAGateway(t *testing.T) {
	t.Parallel()
	gateway := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer gateway.Close()
	senders, err := message.NewSenders(map[string][]string{"acme": {"old.test"}})
	require.NoError(t, err)
	withoutProvider := settings.Settings{Channels: []notifyq.Channel{"EMAIL", "EMAIL.news", "SMS"}, EmailSenders: senders}
	s := withoutProvider
	s.Provider, s.ProviderURL = settings.ProviderHTTP, gateway.URL
	set, err := New(s, nil, nil)
	require.NoError(t, err)
	const unlisted = `{"from":"a@other.test"}`
	for _, c := range []struct {
		channel notifyq.Channel
		payload string
		stored  []string
		refused bool
	}{
		{"EMAIL", unlisted, []string{"new.test"}, true},
		{"EMAIL", unlisted, []string{}, true},
		{"EMAIL", unlisted, nil, false},
		{"EMAIL", `{"from":"a@new.test"}`, []string{"new.test"}, false},
		{"EMAIL", `{"from":"a@old.test"}`, []string{}, false},
		{"EMAIL", `["from", 1]`, []string{}, false},
		{"EMAIL", `"from"`, []string{}, false},
		{"EMAIL", `1`, []string{}, false},
		{"EMAIL.news", unlisted, []string{"new.test"}, true},
		{"EMAIL.news", `{"from":"a@new.test"}`, []string{"new.test"}, false},
		{"SMS", `{"from":"Acme"}`, []string{}, false},
	} {
		n := notifyq.Notification{Tenant: "acme", Channel: c.channel, Recipient: "a@x.test", Payload: []byte(c.payload)}
		for _, api := range []settings.Settings{s, withoutProvider} {
			require.Equal(t, c.refused, WithChecks(api, notifyq.ClientConfig{}).ValidateSender(n, c.stored) != nil, c)
		}
		_, err := set.Channels[c.channel].Provider.Deliver(t.Context(), notifyq.Delivery{
			Key: uuid.New(), Tenant: n.Tenant, Channel: n.Channel, Recipient: n.Recipient, Payload: n.Payload, Senders: c.stored,
		})
		if c.refused {
			require.ErrorContains(t, err, "from is not on the allow-list", c)
		} else {
			require.NoError(t, err, c)
		}
	}
}

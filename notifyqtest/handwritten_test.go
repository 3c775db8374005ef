package notifyqtest_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/notifyqtest"
)

// newHandwritten classifies responses without vendorhttp, and calls every 5xx ambiguous. Such providers exist, and must keep passing.
func newHandwritten(url, token string, from message.Address) notifyq.ProviderFunc {
	return func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		mail, err := message.ComposeEmail(d, from, nil)
		if err != nil {
			return notifyq.Receipt{}, notifyq.Permanent(err)
		}

		body, err := json.Marshal(mail)
		if err != nil {
			return notifyq.Receipt{}, notifyq.Permanent(err)
		}

		var connected atomic.Bool
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
		if err != nil {
			return notifyq.Receipt{}, notifyq.Misconfigured(errors.New("invalid URL"))
		}

		req.Header.Set("Authorization", "Bearer "+token)
		req.Header.Set("Content-Type", "application/json")
		req.Header["idempotency-key"] = []string{d.Key.String()} // in lower case, or Go may silently resend the request

		resp, err := http.DefaultTransport.RoundTrip(req) // follows no redirects
		if err != nil {
			if !connected.Load() {
				return notifyq.Receipt{}, notifyq.Unavailable(err)
			}
			return notifyq.Receipt{}, notifyq.Ambiguous(err)
		}
		defer resp.Body.Close()

		if resp.StatusCode >= 300 {
			return notifyq.Receipt{}, classifyStatus(resp)
		}

		var sent struct{ ID string }
		if err := json.NewDecoder(resp.Body).Decode(&sent); err != nil {
			return notifyq.Receipt{}, notifyq.Ambiguous(err)
		}
		if sent.ID == "" {
			return notifyq.Receipt{}, notifyq.Ambiguous(errors.New("no message ID"))
		}
		return notifyq.Receipt{ProviderID: sent.ID, Warning: mail.Warning}, nil
	}
}

func classifyStatus(resp *http.Response) error {
	err := notifyq.WithCode(errors.New(resp.Status), strconv.Itoa(resp.StatusCode))
	switch resp.StatusCode {
	case 400, 413, 422:
		return notifyq.Permanent(err)
	case 408:
		return notifyq.Rejected(err)
	case 429:
		delay, _ := time.ParseDuration(resp.Header.Get("Retry-After") + "s")
		return notifyq.SlowDown(err, delay)
	}

	if resp.StatusCode >= 500 {
		return notifyq.AmbiguousResponse(err)
	}
	return notifyq.Misconfigured(err)
}

func TestHandwrittenProviderConforms(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, notifyqtest.HTTPService{
		Provider: func(url string) (notifyq.Provider, error) {
			return newHandwritten(url, notifyqtest.Canary, message.Address{Email: "shop@example.com"}), nil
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
			notifyqtest.Accepts: {Status: 200, Body: `{"id":"m1"}`},
			notifyqtest.Rejects: {Status: 400, Body: notifyqtest.Canary},
			notifyqtest.Defers:  {Status: 429},
			notifyqtest.Bars:    {Status: 401},
		},
	}.Open)
}

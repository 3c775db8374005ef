package integration

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/textproto"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/ses"
	"github.com/notifyq/notifyq/providers/slack"
	"github.com/notifyq/notifyq/providers/smtp"
)

// mockLatency is the duration of a healthy call.
const mockLatency = 20 * time.Millisecond

func isFaulty(d notifyq.Delivery) bool {
	return strings.Contains(d.Tenant+d.Recipient+string(d.Payload), faulty)
}

// respondAfter returns a provider whose calls take the given time and return the given error. It states no scope.
func respondAfter(respond func(notifyq.Delivery) (time.Duration, error)) notifyq.ProviderFunc {
	return func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		latency, err := respond(d)
		select {
		case <-time.After(latency):
			return notifyq.Receipt{}, err
		case <-ctx.Done():
			return notifyq.Receipt{}, ctx.Err()
		}
	}
}

func acceptAfter(latency time.Duration) notifyq.Provider {
	return respondAfter(func(notifyq.Delivery) (time.Duration, error) { return latency, nil })
}

func failFaulty(err error) notifyq.Provider {
	return respondAfter(func(d notifyq.Delivery) (time.Duration, error) {
		if isFaulty(d) {
			return mockLatency, err
		}
		return mockLatency, nil
	})
}

func hangFaulty() notifyq.Provider {
	return respondAfter(func(d notifyq.Delivery) (time.Duration, error) {
		if isFaulty(d) {
			return time.Hour, nil
		}
		return mockLatency, nil
	})
}

// noTimeout keeps a hanging call in its slot until the test ends.
func noTimeout(_ *notifyq.WorkerConfig, p *notifyq.ProviderConfig) { p.Timeout = time.Hour }

// mockVendor returns the URL of an API that refuses faulty requests.
func mockVendor(t *testing.T, success string, status int, refusal string) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		time.Sleep(mockLatency)
		w.Header().Set("Content-Type", "application/json")
		if !strings.Contains(r.URL.Path+string(body), faulty) {
			_, _ = io.WriteString(w, success)
			return
		}
		if status == http.StatusTooManyRequests {
			w.Header().Set("Retry-After", "1")
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, refusal)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func mockSES(status int, refusal string) func(*testing.T) notifyq.Provider {
	return func(t *testing.T) notifyq.Provider {
		t.Helper()
		p, err := ses.New(ses.Config{
			Region: "eu-central-1", From: "shop@example.test", URL: mockVendor(t, `{"MessageId":"1"}`, status, refusal),
			Credentials: func(context.Context) (string, string, string, error) { return "id", "secret", "", nil },
		})
		require.NoError(t, err)
		return p
	}
}

func mockSlack(t *testing.T) notifyq.Provider {
	t.Helper()
	url := mockVendor(t, `{"ok":true,"ts":"1"}`, http.StatusTooManyRequests, `{"ok":false,"error":"ratelimited"}`)
	p, err := slack.New(slack.Config{Token: "xoxb-test", URL: url})
	require.NoError(t, err)
	return p
}

func mockAPNs(t *testing.T) notifyq.Provider {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	p, err := apns.New(apns.Config{
		Key: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), KeyID: "KEY0000001", TeamID: "TEAM000001",
		Topic: "test.example.shop", URL: mockVendor(t, "", http.StatusBadRequest, `{"reason":"BadDeviceToken"}`),
	})
	require.NoError(t, err)
	return p
}

// mockSMTP replies to RCPT with refusal for faulty addresses.
func mockSMTP(refusal string) func(*testing.T) notifyq.Provider {
	return func(t *testing.T) notifyq.Provider {
		t.Helper()
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		var sessions sync.WaitGroup
		sessions.Go(func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				sessions.Go(func() { serveSMTP(t.Context(), textproto.NewConn(conn), refusal) })
			}
		})
		t.Cleanup(func() {
			_ = listener.Close()
			sessions.Wait()
		})
		addr, ok := listener.Addr().(*net.TCPAddr)
		require.True(t, ok)
		p, err := smtp.New(smtp.Config{Host: "127.0.0.1", Port: addr.Port, From: "shop@example.test"})
		require.NoError(t, err)
		return p
	}
}

func serveSMTP(ctx context.Context, conn *textproto.Conn, refusal string) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	for reply := "220 ready"; conn.PrintfLine("%s", reply) == nil; {
		line, err := conn.ReadLine()
		reply = "250 OK"
		switch {
		case err != nil:
			return
		case strings.HasPrefix(line, "MAIL"):
			time.Sleep(mockLatency)
		case strings.Contains(line, faulty):
			reply = refusal
		case line == "DATA":
			_ = conn.PrintfLine("354 continue")
			_, _ = conn.ReadDotBytes()
		case line == "QUIT":
			reply = "221 closing"
		}
	}
}

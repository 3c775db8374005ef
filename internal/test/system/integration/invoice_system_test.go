package integration

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/mail"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/smtp"
)

func TestSystemInvoiceReachesMailpitByteForByte(t *testing.T) {
	t.Parallel()
	server, invoice := startMailpit(t), sampleInvoice()
	job := sendInvoice(t, server, invoice)
	require.Equal(t, notifyq.StatusSent, job.Status, job.LastError)
	require.Equal(t, 1, job.AttemptCount)
	require.Contains(t, job.Warning, "refused bcc[1]")

	var list struct{ Total int }
	require.NoError(t, json.Unmarshal(server.get(t, "messages"), &list))
	require.Equal(t, 1, list.Total)

	type part struct{ PartID, FileName, ContentType, ContentID string }
	var got struct {
		From                 mail.Address
		To, Cc, Bcc, ReplyTo []mail.Address
		Subject, Text, HTML  string
		Attachments, Inline  []part
	}
	require.NoError(t, json.Unmarshal(server.get(t, "message/latest"), &got))
	require.Equal(t, mail.Address{Name: "Billing", Address: "billing@shop.example"}, got.From)
	require.Equal(t, []mail.Address{{Name: "Café Müller", Address: "office@example.test"}}, got.To)
	require.Equal(t, []mail.Address{{Name: "Accounts, Europe", Address: "accounts@example.test"}}, got.Cc)
	// Mailpit adds Bcc from the envelope. A name or the refused address would mean that a header exposed the list.
	require.Equal(t, []mail.Address{{Address: "archive@example.test"}}, got.Bcc)
	require.Equal(t, []mail.Address{{Name: "Support", Address: "help@shop.example"}}, got.ReplyTo)
	require.Equal(t, invoice.Subject, got.Subject)
	require.Equal(t, invoice.Text, got.Text)
	require.Equal(t, invoice.HTML, got.HTML)

	parts := slices.Concat(got.Attachments, got.Inline)
	for _, want := range invoice.Attachments {
		i := slices.IndexFunc(parts, func(p part) bool { return p.FileName == want.Name })
		require.GreaterOrEqual(t, i, 0, "%s is not in %v", want.Name, parts)
		require.Equal(t, want.ContentID, parts[i].ContentID)
		require.Equal(t, strings.Split(want.Type, ";")[0], parts[i].ContentType)
		require.True(t, slices.Equal(want.Content, server.get(t, "message/latest/part/"+parts[i].PartID)), want.Name)
	}
	require.Regexp(t, `Content-Type: text/calendar;[^:]*method=REQUEST`, string(server.get(t, "message/latest/raw")))
}

func sampleInvoice() message.Email {
	file := func(magic string, size int) []byte {
		content := make([]byte, size)
		_, _ = rand.Read(content)
		copy(content, magic)
		return content
	}
	return message.Email{
		From:    message.Address{Name: "Billing", Email: "billing@shop.example"},
		Cc:      []message.Address{{Name: "Accounts, Europe", Email: "accounts@example.test"}},
		Bcc:     []message.Address{{Name: "Archive", Email: "archive@example.test"}, {Email: "old@refused.test"}},
		ReplyTo: []message.Address{{Name: "Support", Email: "help@shop.example"}},
		Subject: "Invoice № 1042 for 119 €",
		Text:    "Your invoice is attached. \r\n.\r\nTotal = 119 €",
		HTML:    `<img src="cid:logo"><table>` + strings.Repeat("<tr><td>Tea &amp; cake</td><td>1 €</td></tr>", 1000) + "</table>",
		Attachments: []message.Attachment{
			{Name: "logo.png", Type: "image/png", ContentID: "logo", Content: file("\x89PNG\r\n\x1a\n", 5_000)},
			{Name: "Rechnung März.pdf", Type: "application/pdf", Content: file("%PDF-1.7\n", 300_000)},
			{Name: "review.ics", Type: "text/calendar; method=REQUEST", Content: []byte("BEGIN:VCALENDAR\r\nVERSION:2.0\r\n" +
				"METHOD:REQUEST\r\nBEGIN:VEVENT\r\nUID:1042@shop.example\r\nDTSTART:20300301T090000Z\r\nSUMMARY:Café review\r\n" +
				"END:VEVENT\r\nEND:VCALENDAR\r\n")},
		},
	}
}

// sendInvoice schedules the invoice in a transaction and runs a worker until the job is finished.
func sendInvoice(t *testing.T, server mailpit, invoice message.Email) (job notifyq.Job) {
	t.Helper()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	payload, err := invoice.Payload()
	require.NoError(t, err)
	require.NoError(t, pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		scheduled, err := client.ScheduleTx(t.Context(), tx, notifyq.Notification{
			IdempotencyKey: "invoice-1042", Channel: notifyq.ChannelEmail, Recipient: "Café Müller <office@example.test>", Payload: payload,
		})
		job = scheduled.Job
		return err
	}))

	provider, err := smtp.New(smtp.Config{Host: "127.0.0.1", Port: server.smtp.Port, From: "no-reply@shop.example"})
	require.NoError(t, err)
	defer provider.CloseIdleConnections()
	worker, err := notifyq.NewWorker(db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema: db.Schema, Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: provider}},
	}))
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- worker.Run(ctx) }()
	defer func() { stop(); require.NoError(t, <-done) }()
	id := job.ID
	require.Eventually(t, func() bool {
		job, err = client.Get(ctx, id)
		return err == nil && job.Status != notifyq.StatusPending && job.Status != notifyq.StatusProcessing
	}, time.Minute, 10*time.Millisecond)
	return job
}

// mailpit is an independent SMTP server and MIME parser. It accepts recipients at example.test only.
type mailpit struct{ web, smtp *net.TCPAddr }

func startMailpit(t *testing.T) mailpit {
	t.Helper()
	if _, err := exec.LookPath("mailpit"); err != nil {
		t.Skip("mailpit is not installed")
	}
	free := func() *net.TCPAddr {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer ln.Close()
		return ln.Addr().(*net.TCPAddr)
	}
	m := mailpit{free(), free()}
	server := exec.CommandContext(t.Context(), "mailpit", "--listen", m.web.String(), "--smtp", m.smtp.String(),
		"--database", filepath.Join(t.TempDir(), "mail.db"), "--smtp-allowed-recipients", `@example\.test$`,
		"--smtp-disable-rdns", "--disable-version-check")
	require.NoError(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() })
	for _, address := range []*net.TCPAddr{m.web, m.smtp} {
		require.Eventually(t, func() bool {
			conn, err := net.DialTCP("tcp", nil, address)
			return err == nil && conn.Close() == nil
		}, time.Minute, 20*time.Millisecond)
	}
	return m
}

func (m mailpit) get(t *testing.T, path string) []byte {
	t.Helper()
	response, err := http.Get("http://" + m.web.String() + "/api/v1/" + path)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode, string(body))
	return body
}

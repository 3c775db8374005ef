package notifyqtest_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/rawemail"
	"github.com/notifyq/notifyq/providers/vendorhttp"
)

// vendorService has a provider that posts the result of format as JSON. Its vendor reads that with read.
func vendorService[Body any](
	format func(notifyq.Delivery, message.OutgoingEmail) (Body, error),
	read func(Body) notifyqtest.Request,
) notifyqtest.HTTPService {
	deliver := func(ctx context.Context, url string, d notifyq.Delivery) error {
		mail, err := message.ComposeEmail(d, message.Address{Email: "shop@example.com"}, nil)
		if err != nil {
			return notifyq.Permanent(err)
		}

		body, err := format(d, mail)
		if err != nil {
			return err
		}

		encoded, _ := json.Marshal(body)
		req, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(encoded))
		_, err = vendorhttp.Send(http.DefaultTransport, req, d)
		return err
	}

	return notifyqtest.HTTPService{
		Provider: func(url string) (notifyq.Provider, error) {
			return notifyq.ProviderFunc(func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
				return notifyq.Receipt{}, deliver(ctx, url, d)
			}), nil
		},
		Notification: func(text string) notifyq.Delivery {
			payload, _ := message.Email{Subject: "Hi", Text: text}.Payload()
			return notifyq.Delivery{Recipient: "ann@example.com", Payload: payload}
		},
		Request: func(_ *http.Request, encoded []byte) notifyqtest.Request {
			var body Body
			_ = json.Unmarshal(encoded, &body)
			return read(body)
		},
		Answers: map[notifyqtest.Behaviour]notifyqtest.HTTPAnswer{
			notifyqtest.Accepts: {Status: 202},
			notifyqtest.Rejects: {Status: 400, Body: notifyqtest.Canary},
			notifyqtest.Defers:  {Status: 429},
			notifyqtest.Bars:    {Status: 401},
		},
	}
}

// mimeService has a vendor that takes MIME. Its provider applies change to each message.
func mimeService(t *testing.T, change func(*rawemail.Message)) notifyqtest.HTTPService {
	format := func(d notifyq.Delivery, mail message.OutgoingEmail) (rawemail.Message, error) {
		raw, err := rawemail.Render(d, mail)
		if err == nil {
			change(&raw)
		}
		return raw, err
	}

	return vendorService(format, func(raw rawemail.Message) notifyqtest.Request {
		received, err := notifyqtest.ReadMIME(raw.Data, raw.Recipients)
		if err != nil {
			t.Error(err)
		}
		return received
	})
}

// oneBody is the request of a vendor that takes either text or HTML.
type oneBody struct {
	Key, To, Content string
	IsHTML           bool
	Rest             message.Email
}

// oneBodyService has a provider that prefers HTML, and applies change to each request.
func oneBodyService(waivers map[string]string, change func(*oneBody)) notifyqtest.HTTPService {
	format := func(d notifyq.Delivery, mail message.OutgoingEmail) (oneBody, error) {
		if mail.Template != nil {
			return oneBody{}, notifyq.Permanent(errors.New("the vendor has no templates"))
		}

		b := oneBody{Key: d.Key.String(), To: mail.To.Email, Content: mail.Text, Rest: mail.Email}
		if mail.HTML != "" {
			b.Content = mail.HTML
			b.IsHTML = true
		}
		b.Rest.Text = ""
		b.Rest.HTML = ""

		change(&b)
		return b, nil
	}

	s := vendorService(format, func(b oneBody) notifyqtest.Request {
		received := notifyqtest.Request{Key: b.Key, Recipient: b.To, Email: &b.Rest}
		if b.IsHTML {
			received.Email.HTML = b.Content
		} else {
			received.Text = b.Content
		}
		return received
	})
	s.Waivers = waivers
	return s
}

func TestProviderThatSendsMIMEPasses(t *testing.T) {
	t.Parallel()
	notifyqtest.TestProvider(t, mimeService(t, func(*rawemail.Message) {}).Open)
}

// suiteRun is the result of the suite in a subprocess.
type suiteRun struct {
	output          string
	passed          bool
	failed, skipped []string
}

// runSuite runs t again in a subprocess, where it tests s. A failure of the suite would otherwise fail t, and CI refuses skips.
func runSuite(t *testing.T, s notifyqtest.HTTPService) suiteRun {
	const variable = "NOTIFYQ_TEST_SUITE_CHILD"
	if os.Getenv(variable) != "" {
		notifyqtest.TestProvider(t, s.Open)
		t.SkipNow() // the parent checks the result, and a failure still counts
	}

	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"=1")
	output, err := cmd.CombinedOutput()
	t.Logf("%q", output)

	checks := func(result string) (names []string) {
		for _, match := range regexp.MustCompile(`--- `+result+`: \w+/(\w+)`).FindAllSubmatch(output, -1) {
			names = append(names, string(match[1]))
		}
		return names
	}
	return suiteRun{output: string(output), passed: err == nil, failed: checks("FAIL"), skipped: checks("SKIP")}
}

func oneBodyWaiver() map[string]string {
	return map[string]string{"EmailKeepsTextBesideHTML": "Acme takes only one body"}
}

func TestProviderWithOneBodyPassesWithOneWaiver(t *testing.T) {
	t.Parallel()
	run := runSuite(t, oneBodyService(oneBodyWaiver(), func(*oneBody) {}))

	require.True(t, run.passed)
	require.Equal(t, []string{"EmailKeepsTextBesideHTML"}, run.skipped)
	require.Contains(t, run.output, "waived: Acme takes only one body")
	require.NotContains(t, run.output, "not checked")
}

func TestWaiverHidesNoOtherFault(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	run := runSuite(t, oneBodyService(oneBodyWaiver(), func(b *oneBody) {
		b.Rest.Attachments = nil
		b.Content = regexp.MustCompile(`</?p>`).ReplaceAllString(b.Content, "")
	}))

	require.False(t, run.passed)
	require.Equal(t, []string{"EmailKeepsHTML", "EmailKeepsAttachments", "EmailKeepsInlineImages"}, run.failed)
}

func TestInvalidAndNeedlessWaiversFail(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	waivers := map[string]string{
		"EmailKeepsText":           "misspelled",
		"EmailKeepsTextBesideHTML": " ",
		"EmailKeepsCc":             "no longer true",
		"BatchHasAResultPerItem":   "does not apply",
	}
	run := runSuite(t, oneBodyService(waivers, func(*oneBody) {}))

	require.False(t, run.passed)
	require.Empty(t, run.skipped)
	require.Equal(t, []string{"WaiversAreValid", "BatchHasAResultPerItem", "EmailKeepsTextBesideHTML", "EmailKeepsCc"}, run.failed)
	require.Contains(t, run.output, `unknown check "EmailKeepsText"`)
	require.Contains(t, run.output, "the waiver of EmailKeepsTextBesideHTML needs a reason")
	require.Contains(t, run.output, `remove its waiver "no longer true"`)
	require.Regexp(t, `The checks are:\s+AcceptedTextArrivesWhole(\s+\w+)+\s+EmailKeepsTemplate`, run.output)
}

func TestEnvelopeWithoutCopiesFails(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	run := runSuite(t, mimeService(t, func(raw *rawemail.Message) { raw.Recipients = raw.Recipients[:1] }))

	require.False(t, run.passed)
	require.Equal(t, []string{"EmailKeepsCc", "EmailKeepsBcc"}, run.failed)
}

func TestBccHeaderFails(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	run := runSuite(t, mimeService(t, func(raw *rawemail.Message) {
		last := raw.Recipients[len(raw.Recipients)-1]
		raw.Data = append([]byte("Bcc: "+last+"\r\n"), raw.Data...)
	}))

	require.False(t, run.passed)
	require.Equal(t, []string{"EmailKeepsBcc"}, run.failed)
}

func TestReadMIMEReturnsWhatWasRendered(t *testing.T) {
	t.Parallel()
	sent := message.Email{
		From:    message.Address{Name: "Müller", Email: "shop@example.com"},
		Cc:      []message.Address{{Name: "李", Email: `"li..ming"@example.jp`}},
		Bcc:     []message.Address{{Email: "archive@example.com"}},
		Subject: "Grüße",
		Text:    "one\ntwo",
		HTML:    "<p>one\ntwo</p>",
		Attachments: []message.Attachment{
			{Name: "logo.png", Type: "image/png", Content: []byte("\x89PNG"), ContentID: "logo"},
			{Name: "Café.ics", Type: "text/calendar", Content: []byte("METHOD:REQUEST\r\n")},
		},
	}
	d := notifyq.Delivery{Key: [16]byte{1}}
	raw, err := rawemail.Render(d, message.OutgoingEmail{Email: sent, To: message.Address{Email: "ann@example.com"}})
	require.NoError(t, err)

	received, err := notifyqtest.ReadMIME(raw.Data, raw.Recipients)
	require.NoError(t, err)
	received.Email.Headers = nil
	require.Equal(t, notifyqtest.Request{Key: d.Key.String(), Recipient: "ann@example.com", Text: sent.Text, Email: &sent}, received)

	_, err = notifyqtest.ReadMIME(raw.Data, nil)
	require.ErrorContains(t, err, "no recipients")
	_, err = notifyqtest.ReadMIME(raw.Data[:len(raw.Data)-40], raw.Recipients)
	require.ErrorContains(t, err, "invalid MIME message")
}

package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/provider"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/base/textfile"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/allowlist"
	"github.com/notifyq/notifyq/internal/wire/content"
)

// testPayload is valid for every provider except those that need a subscription.
const testPayload = `{"subject":"notifyq test","title":"notifyq test","text":"This is a test message from notifyq."}`

const sendTestUsage = `Usage: notifyq-worker send-test CHANNEL RECIPIENT [PAYLOAD]

Sends one real message with the channel's provider and prints the response. It needs no database and does not retry.
PAYLOAD is JSON or @FILE, and defaults to a short text. For Web Push and chat webhooks, it must include the subscription.

If the channel has several providers, the first is used. To test another, put -provider NAME before CHANNEL.
`

// sendTest runs the send-test command and returns its exit code.
func (p Process) sendTest(ctx context.Context, args []string) int {
	flags := flag.NewFlagSet("send-test", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	chosen := flags.String("provider", "", "")

	err := flags.Parse(args)
	if errors.Is(err, flag.ErrHelp) {
		_, _ = fmt.Fprint(p.Stdout, sendTestUsage)
		return exitOK
	}
	if err != nil {
		return p.usageError(err.Error())
	}

	args = flags.Args()
	if len(args) == 2 {
		args = []string{args[0], args[1], testPayload}
	}

	if len(args) != 3 || args[0] == "" || strings.TrimSpace(args[1]) == "" {
		return p.usageError("usage: send-test CHANNEL RECIPIENT [PAYLOAD], with any -provider NAME before CHANNEL")
	}

	givenChannel := notifyq.Channel(args[0])
	recipient := strings.TrimSpace(args[1])
	payload := args[2]

	s, ok := p.loadSettings(settings.Options{Channel: givenChannel})
	if !ok {
		return exitSettings
	}

	for _, warning := range s.Warnings {
		_, _ = fmt.Fprintf(p.Stderr, "%s: warning: %s\n", p.name(), warning)
	}

	channel := s.Channels[0]
	names := s.ProvidersOf(channel)
	name := cmp.Or(settings.Keyword(*chosen), names[0])
	if !slices.Contains(names, name) {
		return p.usageError(fmt.Sprintf("-provider must be one of the providers of %s: %s", channel, strings.Join(names, ", ")))
	}

	s = s.WithOnly(channel, name)
	delivery, err := testDelivery(s, channel, recipient, payload)
	if err != nil {
		_, _ = fmt.Fprintf(p.Stderr, "%s: %s\n", p.name(), err)
		return exitSettings
	}

	providers, err := provider.New(s, nil, NewLogger(p.Stderr, s.LogLevel))
	if err != nil {
		return p.finish(err)
	}
	defer providers.Close()

	return p.deliverTest(ctx, name, providers.Channels[channel], delivery)
}

// testDelivery applies the provider's checks, as scheduling does.
func testDelivery(s settings.Settings, channel notifyq.Channel, recipient, payloadArg string) (notifyq.Delivery, error) {
	if s.NamedBy(settings.ProviderMock) != "" {
		return notifyq.Delivery{}, fmt.Errorf("%s uses the mock provider, which sends nothing", channel)
	}

	payload, err := readTestPayload(payloadArg)
	if err != nil {
		return notifyq.Delivery{}, fmt.Errorf("PAYLOAD: %w", err)
	}

	checks := provider.WithChecks(s, notifyq.ClientConfig{})
	if check := checks.Payloads[channel]; check != nil {
		if err := check(payload); err != nil {
			return notifyq.Delivery{}, fmt.Errorf("%w (see send-test -help)", err)
		}
	}

	if convert := checks.Recipients[channel]; convert != nil {
		recipient, err = convert(recipient)
		if err != nil {
			return notifyq.Delivery{}, err
		}
	}

	notification := notifyq.Notification{Channel: channel, Recipient: recipient, Payload: payload}
	if err := checks.Validate(notification); err != nil {
		return notifyq.Delivery{}, err
	}
	if err := checkAllowed(s, notification); err != nil {
		return notifyq.Delivery{}, err
	}

	return notifyq.Delivery{
		Key:            uuid.New(),
		Attempt:        1,
		FirstAttemptAt: time.Now(),
		Priority:       notifyq.PriorityNormal,
		Channel:        channel,
		Recipient:      recipient,
		Payload:        payload,
	}, nil
}

// checkAllowed applies the lists of allowed recipients, as a worker does.
func checkAllowed(s settings.Settings, n notifyq.Notification) error {
	allowed := allowlist.Check{
		Lists:        map[string]allowlist.List{},
		Mailbox:      address.SingleMailbox,
		WithoutTrunk: address.WithoutTrunk,
	}

	for name, entries := range s.AllowedRecipients {
		list, err := allowlist.Parse(entries, allowed.Mailbox)
		if err != nil {
			return err
		}
		allowed.Lists[name] = list
	}

	if reason := allowed.Refusal(string(n.Channel), n.Recipient, n.Payload); reason != "" {
		return errors.New(reason)
	}
	return nil
}

// readTestPayload also accepts @FILE, because an attachment can exceed the operating system's limit for an argument.
func readTestPayload(given string) (json.RawMessage, error) {
	payload := []byte(given)
	if path, ok := strings.CutPrefix(given, "@"); ok {
		file, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer file.Close()

		payload, err = io.ReadAll(io.LimitReader(file, content.MaxBytes+1))
		if err != nil {
			return nil, err
		}
	}

	if len(payload) > content.MaxBytes {
		return nil, fmt.Errorf("must be at most %d MiB", content.MaxBytes>>20)
	}

	payload, err := textfile.Decode(payload)
	if err != nil {
		return nil, err
	}
	if !json.Valid(payload) {
		return nil, errors.New("must be JSON in UTF-8, or @FILE to read a file")
	}
	return payload, nil
}

// noticeSilenceAfter is when send-test says that it is still waiting. SMTP allows a server minutes to respond.
const noticeSilenceAfter = 25 * time.Second

// deliverTest makes one attempt, prints its outcome and returns the exit code.
func (p Process) deliverTest(ctx context.Context, name string, cfg notifyq.ProviderConfig, delivery notifyq.Delivery) int {
	p.printField("Provider", name)

	ctx, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()

	noticed := make(chan struct{})
	notice := time.AfterFunc(noticeSilenceAfter, func() {
		defer close(noticed)
		p.printField("Waiting", "no response yet, for up to "+cfg.Timeout.String()+"; check the provider's host and port")
	})

	receipt, err := cfg.Provider.Deliver(ctx, delivery)
	if !notice.Stop() {
		<-noticed
	}
	if err != nil {
		p.printTestFailure(name, err)
		return exitFailed
	}

	outcome := "accepted"
	code := exitOK
	remedy := vendors.Unconfirmed(name, receipt)
	if remedy != "" {
		outcome = "unconfirmed; a worker would mark the job as sent, but probably nothing was delivered"
		code = exitFailed
	}

	p.printField("Outcome", outcome)
	p.printField("Message ID", receipt.ProviderID)
	p.printField("Warning", receipt.Warning)
	p.printField("Remedy", remedy)
	return code
}

func (p Process) printTestFailure(providerName string, err error) {
	remedy := vendors.Remedy(providerName, err)

	p.printField("Outcome", testOutcome(err, remedy != ""))
	p.printField("Error code", notifyq.CodeOf(err))
	p.printField("Response", err.Error())
	if delay, ok := notifyq.RetryDelay(err); ok {
		p.printField("Retry after", delay.String())
	}
	p.printField("Remedy", remedy)
}

// printField prints a labelled value, unless it is empty.
func (p Process) printField(label, value string) {
	if value != "" {
		_, _ = fmt.Fprintf(p.Stdout, "%-12s %s\n", label+":", strings.Map(printableRune, value))
	}
}

// printableRune drops characters with which a response could control the terminal.
func printableRune(r rune) rune {
	if unicode.IsPrint(r) {
		return r
	}
	return -1
}

func testOutcome(err error, hasRemedy bool) string {
	switch {
	case notifyq.IsPermanent(err) && hasRemedy: // a setting may be at fault
		return "rejected"
	case notifyq.IsPermanent(err):
		return "rejected; check the recipient and the payload"
	case notifyq.IsMisconfigured(err):
		return "misconfigured; check the account and the settings"
	case notifyq.IsAmbiguous(err):
		return "unknown; the message may have been sent"
	default:
		return "temporary failure; a worker would retry"
	}
}

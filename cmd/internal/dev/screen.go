package dev

import (
	"fmt"
	"io"
	"maps"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/cmd/internal/settings"
)

// screen prints messages for the user.
type screen struct{ out io.Writer }

func (s screen) printLine(format string, args ...any) {
	_, _ = fmt.Fprintf(s.out, format+"\n", args...)
}

// printDatabase prints the database's name and address. Call it only after connecting, because any part of a mistyped URL
// could contain a secret.
func (s screen) printDatabase(at *pgx.ConnConfig, schema string) {
	s.printLine("DATABASE_URL is set: using database %s at %s, schema %s. The data is kept after exit.", at.Database,
		net.JoinHostPort(at.Host, strconv.Itoa(int(at.Port))), schema)
}

// printWelcome prints example commands. Each is self-contained and succeeds unless API_KEYS is set.
func (s screen) printWelcome(set settings.Settings, base string, hasSamples bool) {
	s.printLine("\nnotifyq is running, with %s and %s. Try:\n", describeProviders(set), describeWebhook(set, base))
	if runtime.GOOS == "windows" {
		s.printLine("  # Use a POSIX shell such as Git Bash. cmd.exe and Windows PowerShell treat the quotes differently.")
	}

	metrics := "  curl -sS BASE/metrics -H 'Accept: application/json'\n"
	if set.MetricsPort != nil {
		metrics = ""
	}

	_, _ = io.WriteString(s.out, strings.ReplaceAll(`  curl -sS BASE/notifications -H 'Content-Type: application/json' -d '{"idempotencyKey":"welcome-1","recipient":"ann@example.com","channel":"EMAIL","payload":{"subject":"Welcome","text":"Hello"}}'
  curl -sS 'BASE/notifications?idempotencyKey=welcome-1'
  curl -sS 'BASE/notifications?status=SENT&limit=5'
  curl -sS BASE/notifications -H 'Content-Type: application/json' -d '{"idempotencyKey":"later-1","recipient":"ann@example.com","channel":"SMS","payload":{"text":"Tomorrow"},"delaySeconds":86400}'
`+metrics+`  curl -sS BASE/readyz
`, "BASE", base))

	if set.NamedBy(settings.ProviderMock) != "" {
		s.printLine("\nPreview of the mock provider's messages: %s/inbox", base)
		s.printLine("Send to bounce@example.com or complaint@example.com to simulate a delivery report.")
	}
	if set.TemplatesDir != "" {
		s.printLine("\nTemplate previews: %s/inbox?template", base)
	}

	if set.Users {
		s.printLine("\nUsers are enabled. Store one:\n")
		s.printLine(`  curl -sS -X PUT %s/users/u1 -H 'Content-Type: application/json' -d '{"name":"Ann","addresses":{"EMAIL":"ann@example.com"}}'`, base)
		s.printLine("\nThat user's bell and in-app inbox: %s/inbox?bell=u1", base)
	} else {
		s.printLine("\nSet USERS=true to try users, their preferences and the in-app inbox.")
	}

	if set.Console {
		s.printLine("\nWeb console: %s/console/", base)
	}

	if set.HasPortal {
		s.printLine("\nGet a link to a customer's webhook portal:\n")
		s.printLine(`  curl -sS '%s/webhook-portal-links?tenant=acme' -H 'Content-Type: application/json' -d '{"actor":"u1"}'`, base)
	}

	if set.Docs {
		s.printLine("\nAPI documentation: %s/docs and %s/openapi.json", base, base)
	}

	if len(set.APIKeys) > 0 {
		s.printLine("\nAPI_KEYS is set: add -H 'Authorization: Bearer ...' with one of the keys to each command.")
	}

	// The last lines are the ones that stay in view.
	if hasSamples {
		s.printLine("\nStart here: open %s/ and send a sample with one click.", base)
	} else {
		s.printLine("\nStart page: %s/", base)
	}
	s.printLine("Press Ctrl-C to stop.\n")
}

func (s screen) printMistakes(mistakes []string) {
	if len(mistakes) == 0 {
		return
	}

	s.printLine("These files in TEMPLATES_DIR are broken. Their messages are refused or wait until you repair them:\n")
	for _, mistake := range mistakes {
		s.printLine("  %s", mistake)
	}
	s.printLine("")
}

func describeProviders(set settings.Settings) string {
	names := []string{set.Provider}
	for _, own := range set.Own {
		names = append(names, strings.Split(own.Provider, ",")...)
		names = slices.AppendSeq(names, maps.Values(own.Tenants))
	}

	names = slices.DeleteFunc(names, func(name string) bool { return name == "" || name == settings.ProviderMock })
	slices.Sort(names)
	names = slices.Compact(names)

	switch len(names) {
	case 0:
		return "a mock provider"
	case 1:
		return "the " + names[0] + " provider, which sends real notifications,"
	default:
		return "the providers " + strings.Join(names, ", ") + ", which send real notifications,"
	}
}

func describeWebhook(set settings.Settings, base string) string {
	if set.WebhookURL == base+demoWebhookPath {
		return "a demo webhook endpoint"
	}
	return "the webhook endpoint at WEBHOOK_URL"
}

// printStopped reports whether the data was kept. It prints nothing after an error, because the server may still be
// running.
func (s screen) printStopped(temporaryDB bool, err error) {
	if err != nil {
		return
	}

	if temporaryDB {
		s.printLine("Stopped. The temporary database was deleted.")
	} else {
		s.printLine("Stopped. The data remains in the database at DATABASE_URL.")
	}
}

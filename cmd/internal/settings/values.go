package settings

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/postgres/dsn"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/internal/wire/signature"
	httpprovider "github.com/notifyq/notifyq/providers/http"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/publishers/webhook"
	"github.com/notifyq/notifyq/recipients"
)

// value parses and formats a setting's field. form describes the accepted input.
type value struct {
	form string
	read func(text string) error
	show func() string // returns empty if unset
}

// maxDigits keeps numbers within an int64.
const maxDigits = 18

// whole parses decimal digits only: no sign, space or separator.
func whole(into *int, least, most int64) value {
	rule := fmt.Sprintf("must be a whole number from %d to %d", least, most)
	return value{fmt.Sprintf("%d to %d", least, most), func(text string) error {
		if !digits(text) || len(text) > maxDigits {
			return errors.New(rule)
		}

		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil || n < least || n > most {
			return errors.New(rule)
		}

		*into = int(n)
		return nil
	}, func() string { return strconv.Itoa(*into) }}
}

// ifSet hides an unset number, for which the library's default applies.
func (v value) ifSet(n *int) value {
	show := v.show
	v.show = func() string {
		if *n == 0 {
			return ""
		}
		return show()
	}
	return v
}

func digits(text string) bool {
	return text != "" && strings.Trim(text, "0123456789") == ""
}

func millis(into *time.Duration, least, most int64) value {
	return units(into, time.Millisecond, "ms", least, most)
}

func seconds(into *time.Duration, least, most int64) value {
	return units(into, time.Second, "s", least, most)
}

func hours(into *time.Duration, least, most int64) value {
	return units(into, time.Hour, "h", least, most)
}

func units(into *time.Duration, unit time.Duration, short string, least, most int64) value {
	var n int
	number := whole(&n, least, most)
	return value{number.form + " " + short, func(text string) error {
		if err := number.read(text); err != nil {
			return err
		}
		*into = time.Duration(n) * unit
		return nil
	}, func() string { return strconv.FormatInt(int64(*into/unit), 10) }}
}

var fractionForm = regexp.MustCompile(`^[0-9]{1,3}(\.[0-9]{1,12})?$`)

// fraction parses a plain decimal from 0 to most. It rejects exponents, hexadecimal and NaN.
func fraction(into *float64, most float64) value {
	return value{fmt.Sprintf("0 to %v", most), func(text string) error {
		f, err := strconv.ParseFloat(text, 64)
		if err != nil || !fractionForm.MatchString(text) || f > most {
			return fmt.Errorf("must be a number from 0 to %v, such as 0.25", most)
		}
		*into = f
		return nil
	}, func() string { return strconv.FormatFloat(*into, 'f', -1, 64) }}
}

var rateForm = regexp.MustCompile(`^[0-9]{1,7}(\.[0-9]{1,3})?$`)

// rate parses a rate per second.
func rate(into *float64) value {
	return value{"0.001 to 1000000", func(text string) error {
		f, err := strconv.ParseFloat(text, 64)
		if err != nil || !rateForm.MatchString(text) || f < 0.001 || f > 1e6 {
			return errors.New("must be a number from 0.001 to 1000000, such as 10 or 0.5")
		}
		*into = f
		return nil
	}, func() string { return strconv.FormatFloat(*into, 'f', -1, 64) }}
}

func boolean(into *bool) value {
	return value{"true or false", func(text string) error {
		switch text {
		case "true", "1":
			*into = true
		case "false", "0":
			*into = false
		default:
			return errors.New("must be true, false, 1 or 0")
		}
		return nil
	}, func() string { return strconv.FormatBool(*into) }}
}

func word[T ~string](into *T, words ...T) value {
	names := make([]string, len(words))
	for i, w := range words {
		names[i] = string(w)
	}

	return value{oneOf(names), func(text string) error {
		if !slices.Contains(names, text) {
			return errors.New("must be " + oneOf(names))
		}
		*into = T(text)
		return nil
	}, func() string { return string(*into) }}
}

func oneOf(names []string) string {
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

func level(into *slog.Level) value {
	levels := map[string]slog.Level{
		"debug": slog.LevelDebug,
		"info":  slog.LevelInfo,
		"warn":  slog.LevelWarn,
		"error": slog.LevelError,
	}

	const form = "debug, info, warn or error"
	return value{form, func(text string) error {
		found, ok := levels[strings.ToLower(text)]
		if !ok {
			return errors.New("must be " + form)
		}
		*into = found
		return nil
	}, func() string { return strings.ToLower(into.String()) }}
}

var hostForm = lazyregexp.New(`^[A-Za-z0-9_]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9_.])?$`)

func host(into *string) value {
	return value{"an IP address or a host name", func(given string) error {
		if _, err := netip.ParseAddr(given); err != nil && !hostForm.MatchString(given) {
			return errors.New("must be an IP address or a host name, without a port or brackets")
		}
		*into = given
		return nil
	}, func() string { return *into }}
}

func databaseURL(into *string) value {
	return value{"postgres://user:password@host:5432/name or key=value pairs", func(given string) error {
		if _, err := dsn.Parse(given); err != nil {
			return err
		}
		*into = given
		return nil
	}, func() string { return *into }}
}

func schemaName(into *string) value {
	return value{"[a-z_][a-z0-9_]*", func(given string) error {
		if !schema.ValidName(given) {
			return errors.New("must match [a-z_][a-z0-9_]*, be at most 63 bytes and not begin with pg_")
		}
		*into = given
		return nil
	}, func() string { return *into }}
}

// roleForm rejects names that PostgreSQL accepts but that are probably mistakes.
var roleForm = lazyregexp.New(`\A[A-Za-z0-9_.@$ -]{1,63}\z`)

// role parses an unquoted PostgreSQL role name.
func role(into *string) value {
	return value{"a role name", func(given string) error {
		if !roleForm.MatchString(given) {
			return errors.New("must be a role name of at most 63 letters, digits, spaces and _-.@$")
		}
		*into = given
		return nil
	}, func() string { return *into }}
}

func apiKeys(into *[]auth.Key) value {
	return value{"key:tenant:scope+scope,… with the scopes schedule, read, reveal, operate, users and tenants", func(given string) error {
		keys, err := auth.ParseKeys(joinLines(given))
		if err != nil {
			return err
		}
		if len(keys) == 0 {
			return errors.New("must contain at least one key")
		}

		*into = keys
		return nil
	}, func() string { return count(len(*into)) }}
}

var channelForm = lazyregexp.New(`^[A-Za-z][A-Za-z0-9_.-]{0,63}$`)

// maxChannels bounds a worker's channels. It is far above typical use.
const maxChannels = 100

func channels(into *[]notifyq.Channel) value {
	return value{"comma-separated names", func(given string) error {
		var found []notifyq.Channel
		for name := range strings.SplitSeq(given, ",") {
			channel := notifyq.Channel(name)
			switch {
			case !channelForm.MatchString(name):
				return errors.New("must contain names of 1 to 64 letters, digits, '_', '.' and '-' that start with a letter, " +
					"separated by commas without spaces")
			case slices.Contains(found, channel):
				return errors.New("must not contain duplicate names")
			}
			found = append(found, channel)
		}

		if len(found) > maxChannels {
			return fmt.Errorf("must contain at most %d names", maxChannels)
		}

		*into = found
		return nil
	}, func() string { return commas(*into) }}
}

func country(into *string) value {
	return value{"a two-letter ISO 3166 code, such as GB", func(given string) error {
		if err := (recipients.Config{Country: given}).Check(); err != nil {
			return ruleOf(err)
		}
		*into = given
		return nil
	}, func() string { return *into }}
}

// smtpURL validates the URL with the provider. It uses placeholders for the sender and a missing password, which other
// settings supply.
func smtpURL(into *string) value {
	return value{"smtp://user:password@host:587 or smtps://…", func(given string) error {
		cfg, err := smtp.ParseURL(given)
		if err == nil {
			cfg.From = "nobody@notifyq.invalid"
			if cfg.Username != "" && cfg.Password == "" {
				cfg.Password = "later"
			}
			_, err = smtp.New(cfg)
		}
		if err != nil {
			return ruleOf(err)
		}

		*into = given
		return nil
	}, func() string { return *into }}
}

// sender validates the address with the provider, using a placeholder host.
func sender(into *string) value {
	return value{"an email address with an optional display name", func(given string) error {
		if _, err := smtp.New(smtp.Config{Host: "localhost", From: given}); err != nil {
			return ruleOf(err)
		}
		*into = given
		return nil
	}, func() string { return *into }}
}

// tokenURL requires HTTPS, except on loopback, because the URL receives the client secret.
func tokenURL(into *string) value {
	return value{"https://host/path", func(given string) error {
		u, err := url.Parse(given)
		if err != nil || u.User != nil || u.Fragment != "" || httpRule(given) != nil {
			return errors.New("must be a URL such as https://login.example.com/token, without credentials or a fragment")
		}
		if u.Scheme != "https" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() {
			return errors.New("must begin with https:// because the client secret is sent to it")
		}

		*into = given
		return nil
	}, func() string { return *into }}
}

var (
	clientIDForm   = lazyregexp.New(`^[A-Za-z0-9._~:@/-]{1,255}$`)
	credentialForm = lazyregexp.New(`^[!-~]{16,}$`) // credentials are generated, so a short one is a mistake
	scopesForm     = lazyregexp.New(`^[A-Za-z0-9._~:/-]+( [A-Za-z0-9._~:/-]+)*$`)
)

func clientID(into *string) value {
	return text(into, "1 to 255 letters, digits and -._~:@/", clientIDForm)
}

func credential(into *string) value {
	return text(into, "at least 16 visible ASCII characters", credentialForm)
}

func scopes(into *string) value { return text(into, "space-separated names or URLs", scopesForm) }

// text accepts strings that match allowed. form describes the pattern.
func text(into *string, form string, allowed lazyregexp.Regexp) value {
	return value{form, func(given string) error {
		if !allowed.MatchString(given) {
			return errors.New("must be " + form)
		}
		*into = given
		return nil
	}, func() string { return *into }}
}

// directory rejects URLs, which would otherwise become local directories.
func directory(into *string) value {
	const form = "a local path"
	return value{form, func(given string) error {
		if strings.Contains(given, "://") || given == "-" {
			return errors.New("must be " + form)
		}

		// These indicate a list, a placeholder, a pipe or a pasting error.
		if strings.ContainsAny(given, ",<>|") || strings.ContainsFunc(given, func(r rune) bool { return !strconv.IsPrint(r) }) {
			return errors.New("must be one path without commas, angle brackets, pipes or invisible characters")
		}

		*into = given
		return nil
	}, func() string { return *into }}
}

func httpRule(given string) error {
	_, err := httpprovider.New(httpprovider.Config{URL: given})
	return err
}

func providerURL(into *string) value {
	return value{"http(s)://user:password@host/path", func(given string) error {
		if err := httpRule(given); err != nil {
			return ruleOf(err)
		}
		*into = given
		return nil
	}, func() string { return *into }}
}

// spareSecret is a placeholder for validating the webhook URL. It never signs a request.
const spareSecret = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="

// webhookURL validates the URL with the publisher. A separate setting controls access to private networks.
func webhookURL(into *string) value {
	return value{"http(s)://host/path", func(given string) error {
		anywhere := []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}
		cfg := webhook.Config{URL: given, Secrets: []string{spareSecret}, AllowCIDRs: anywhere}
		if _, err := webhook.New(cfg); err != nil {
			return ruleOf(err)
		}

		*into = given
		return nil
	}, func() string { return *into }}
}

func webhookSecrets(into *[]string) value {
	return value{"comma-separated whsec_… secrets of 24 to 64 random bytes in base64", func(given string) error {
		secrets := strings.Split(joinLines(given), ",")
		if _, err := signature.ParseSecrets(secrets); err != nil {
			return err
		}
		*into = secrets
		return nil
	}, func() string { return count(len(*into)) }}
}

func cidrs(into *[]netip.Prefix) value {
	return value{"10.0.0.0/8,fd00::/8,…", func(given string) error {
		found, err := httpclient.ParseNetworks(given)
		if err != nil {
			return err
		}
		*into = found
		return nil
	}, func() string { return commas(*into) }}
}

// ruleOf returns the rule that a library configuration violates, without the field name.
func ruleOf(err error) error {
	var invalid *notifyq.InvalidError
	if errors.As(err, &invalid) {
		return errors.New(invalid.Rule)
	}
	return errors.New("is not valid") // the error might hold the value
}

// count formats a list of secrets as its length.
func count(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}

func commas[T any](list []T) string {
	texts := make([]string, len(list))
	for i, element := range list {
		texts[i] = fmt.Sprint(element)
	}
	return strings.Join(texts, ",")
}

// metricsPort reads METRICS_PORT. It ignores the URL that Kubernetes puts there for a Service named "metrics".
func metricsPort(into **int) value {
	var port int
	number := whole(&port, 0, 65535)
	return value{number.form, func(text string) error {
		if isServiceLink(text) {
			return nil
		}
		*into = &port
		return number.read(text)
	}, func() string {
		if *into == nil {
			return ""
		}
		return strconv.Itoa(**into)
	}}
}

func isServiceLink(text string) bool { return strings.HasPrefix(text, "tcp://") }

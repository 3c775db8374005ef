// Package recipients makes one recipient of several spellings, for rate limits, lists, bulk redrives and erasure:
//
//	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{
//		RecipientKey: recipients.Keys(recipients.Config{Country: "DE"}),
//	})
//
// The provider still gets the recipient as it was given.
//
//   - EMAIL: upper and lower case are one, and so are bücher.example and xn--bcher-kva.example.
//   - SMS: 0171 1234567, 0049 171 1234567 and +49 171 1234567 are one.
//   - Every other channel: the recipient stays as it is, since push tokens differ by case.
//
// What is no address or no valid number keeps the key that it has without this package.
//
// A channel of your own can follow the rules of another one:
//
//	keys := recipients.Keys(recipients.Config{Country: "DE"})
//	cfg.Channels = []notifyq.Channel{"whatsapp"}
//	cfg.RecipientKey = func(channel notifyq.Channel, recipient string) string {
//		if channel == "whatsapp" {
//			channel = notifyq.ChannelSMS
//		}
//		return keys(channel, recipient)
//	}
package recipients

import (
	"cmp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/nyaruka/phonenumbers"
	"golang.org/x/net/idna"
	"golang.org/x/text/unicode/norm"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
)

// Config says what a spelling alone does not tell. The zero value is usable.
type Config struct {
	// Country is where phone numbers without a country code belong: two letters as in ISO 3166, such as "GB". Empty leaves those numbers
	// as they are.
	Country string
	// Aliases makes ann+shop@example.com and ann@example.com one recipient, and at Gmail a.nn@gmail.com and ann@gmail.com too. Then whoever
	// erases one of them erases all. Some domains give such addresses to different people. Jobs from before this was set are found by the
	// alias that they have.
	Aliases bool
}

// Check tells whether Keys takes the configuration: nil, or a *notifyq.InvalidError.
func (c Config) Check() error {
	if c.Country != "" && !phonenumbers.GetSupportedRegions()[c.Country] {
		return &notifyq.InvalidError{Field: "Country", Rule: `must be an uppercase two-letter ISO 3166 code, such as "GB"`}
	}
	return nil
}

// Keys returns a function for notifyq.ClientConfig.RecipientKey. It is safe for concurrent use, and no recipient makes it fail. Keys itself
// panics if Config.Check returns an error, since national numbers would silently count apart: check a country that comes from a setting.
func Keys(cfg Config) func(channel notifyq.Channel, recipient string) string {
	if err := cfg.Check(); err != nil {
		panic("recipients.Keys: " + err.Error())
	}
	return func(channel notifyq.Channel, recipient string) string {
		clean, broken := address.Clean(string(channel), recipient)
		if broken != "" || !utf8.ValidString(clean) {
			return recipient
		}
		var key string
		switch channel {
		case notifyq.ChannelEmail:
			key = cfg.email(clean)
		case notifyq.ChannelSMS:
			key = cfg.phone(clean)
		default:
			return recipient
		}
		if key == "" || len(key) > notifyq.MaxRecipientBytes {
			return recipient
		}
		return key
	}
}

// domains are read as browsers do, but for names that no mail server can have.
var domains = idna.New(idna.MapForLookup(), idna.BidiRule(), idna.CheckHyphens(false), idna.VerifyDNSLength(true))

// email is empty for an id, and for a text that is more than an address.
func (c Config) email(text string) string {
	name, domain, _ := strings.Cut(text, "@")
	if strings.ContainsAny(text, `"(),:;<>[]\`) {
		return ""
	}
	domain, err := domains.ToASCII(domain)
	domain = strings.TrimSuffix(domain, ".")
	if err != nil || domain == "" || strings.HasSuffix(domain, ".") {
		return ""
	}
	name = norm.NFC.String(strings.ToLower(norm.NFC.String(name)))
	if c.Aliases {
		name, domain = withoutAlias(name, domain)
	}
	return name + "@" + domain
}

func withoutAlias(name, domain string) (string, string) {
	plain, _, _ := strings.Cut(name, "+")
	if domain == "gmail.com" || domain == "googlemail.com" {
		plain, domain = strings.ReplaceAll(plain, ".", ""), "gmail.com"
	}
	return cmp.Or(plain, name), domain
}

// phone is empty for a number that no country has given out: it may be a short code, or an id that the provider knows.
func (c Config) phone(number string) string {
	if strings.Trim(number, "+()0123456789") != "" { // phonenumbers would read letters as digits
		return ""
	}
	if c.lacksPlus(number) {
		if key := e164("+"+number, ""); key != "" {
			return key
		}
	}
	return e164(number, c.Country)
}

// lacksPlus tells 49171… from a national number. Where those begin with no 0 or the like, only phonenumbers can tell by their length.
func (c Config) lacksPlus(number string) bool {
	return phonenumbers.GetNddPrefixForRegion(c.Country, true) != "" &&
		strings.HasPrefix(number, strconv.Itoa(phonenumbers.GetCountryCodeForRegion(c.Country)))
}

func e164(number, country string) string {
	parsed, err := phonenumbers.Parse(number, country)
	if err != nil || !phonenumbers.IsValidNumber(parsed) {
		return ""
	}
	return phonenumbers.Format(parsed, phonenumbers.E164)
}

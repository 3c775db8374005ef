package address

import (
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
)

// Canonical returns the form that all spellings of an address share. Hashes of the result are stored, so it must not change
// between releases.
//
// An email address loses its display name and is lowercased, with its domain in ASCII. Dots and plus tags are kept, because
// they name different mailboxes at some domains. A phone number loses its separators and gets a plus sign, which some
// vendors omit, unless it starts with a trunk prefix. A hexadecimal device token is lowercased. Other text is only trimmed.
func Canonical(channel, text string) string {
	if isCanonicalMailbox(text) {
		return text
	}

	text, _ = Clean("", text)
	if strings.Contains(text, "@") {
		mailbox := Mailbox(text)
		if mailbox == "" && channel == email { // Mailbox takes an address with a slash for a URL
			mailbox = unicode15.ToLower(Bare(text))
		}

		if local, domain, ok := strings.Cut(unicode15.NFC(mailbox), "@"); ok {
			return local + "@" + asciiDomain(strings.TrimSuffix(domain, "."))
		}
	}

	if channel == sms || strings.HasPrefix(text, "+") {
		if number := Number(text); number != "" {
			if number[0] == '+' || number[0] == '0' {
				return number
			}
			return "+" + number
		}
	}

	const shortestToken = 64
	if len(text) >= shortestToken && strings.Trim(text, "0123456789abcdefABCDEF<> ") == "" {
		token := strings.ReplaceAll(strings.Trim(text, "<>"), " ", "")
		return strings.ToLower(token)
	}
	return text
}

// SingleMailbox is like Canonical, but returns "" unless every mail parser would find exactly that address in text.
func SingleMailbox(text string) string {
	name, addr := mailsyntax.Split(text)
	valid, err := Email(addr)
	if err != nil {
		return ""
	}
	if valid != addr || strings.ContainsAny(name, "\r\n") {
		return ""
	}

	// Go lowercases U+0130 to i, but IDNA makes it another domain.
	if strings.Contains(addr, "\u0130") {
		return ""
	}

	// Only quotes keep a lenient parser from reading "Ann @ Shop" as another address.
	if strings.Contains(name, "@") && name != addr {
		quoted := strings.HasPrefix(text, `"`+name+`"`)
		if !quoted || strings.ContainsAny(name, `"<>,;\`) {
			return ""
		}
	}

	return Canonical(email, addr)
}

// isCanonicalMailbox is the fast path for a lowercase ASCII address.
func isCanonicalMailbox(text string) bool {
	for _, c := range []byte(text) {
		allowed := isLower(c) || isDigit(c) || c == '@' || c == '.' || c == '-' || c == '_' || c == '+'
		if !allowed {
			return false
		}
	}
	return strings.Contains(text, "@") && !strings.HasSuffix(text, ".")
}

// asciiDomain converts a lowercase domain to the form that bounces quote. Package idna would add a dependency to the root
// package.
func asciiDomain(domain string) string {
	labels := strings.Split(domain, ".")
	for i, label := range labels {
		if n := utf8.RuneCountInString(label); n < len(label) && n <= maxLabelLength {
			labels[i] = "xn--" + punycode([]rune(label))
		}
	}
	return strings.Join(labels, ".")
}

// Parameters of Punycode, from RFC 3492, section 5.
const (
	punyDigits = "abcdefghijklmnopqrstuvwxyz0123456789"
	punyBase   = 36
	punyMin    = 1
	punyMax    = 26
	punySkew   = 38
	punyDamp   = 700
	punyBias   = 72
)

func punycode(label []rune) string {
	var out []byte
	for _, r := range label {
		if r < utf8.RuneSelf {
			out = append(out, byte(r))
		}
	}

	done := len(out)
	if done > 0 {
		out = append(out, '-')
	}

	// Each round encodes the positions of the lowest character that remains.
	from := rune(utf8.RuneSelf)
	delta := 0
	bias := punyBias
	damp := punyDamp
	for done < len(label) {
		next := utf8.MaxRune
		for _, r := range label {
			if r >= from {
				next = min(next, r)
			}
		}

		delta += int(next-from) * (done + 1)
		from = next + 1

		for _, r := range label {
			if r < next {
				delta++
			} else if r == next {
				done++
				out = appendDelta(out, delta, bias)
				bias = adaptBias(delta/damp, done)
				delta = 0
				damp = 2
			}
		}
		delta++
	}

	return string(out)
}

func appendDelta(out []byte, delta, bias int) []byte {
	for k := punyBase; ; k += punyBase {
		t := min(max(k-bias, punyMin), punyMax)
		if delta < t {
			return append(out, punyDigits[delta])
		}
		out = append(out, punyDigits[t+(delta-t)%(punyBase-t)])
		delta = (delta - t) / (punyBase - t)
	}
}

func adaptBias(delta, points int) int {
	delta += delta / points

	bias := 0
	for delta > (punyBase-punyMin)*punyMax/2 {
		delta /= punyBase - punyMin
		bias += punyBase
	}
	return bias + punyBase*delta/(delta+punySkew)
}

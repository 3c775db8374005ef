// Package address says what a recipient is when all that came along with it is gone: a mail client, a spreadsheet or a web page
// leaves blanks and characters that nobody sees around and in an address, and the provider would refuse it for them.
//
// Clean only takes characters away, and none that could tell two recipients apart. What it takes is in Dropped.
package address

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// The channels that have rules of their own, as notifyq names them. What the others carry is known to their providers only.
const (
	email = "EMAIL"
	sms   = "SMS"
)

// The rules. Their texts never hold the recipient.
const (
	ruleBlank  = "must not contain whitespace or invisible characters"
	ruleParts  = "must have a name before the @ and a domain after it"
	ruleNumber = "must be a single phone number"
)

const (
	// blanks are the characters of the class Zs.
	blanks = " \u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u202f\u205f\u3000"
	// unseen have no width: soft hyphen, vowel separator, zero-width space and joiners, invisible operators, byte order mark.
	unseen = "\u00ad\u180e\u200b\u200c\u200d\u2060\u2061\u2062\u2063\u2064\ufeff"
	// marks say which way a text runs, and come with numbers that are copied from address books. U+202E is none of them: what
	// it stands before reads backwards, so that it is not what the person saw.
	marks = "\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u2066\u2067\u2068\u2069"
	// between are what people write between the digits of a phone number. A slash is not: it may part two numbers.
	between = "-.\u2010\u2011\u2012\u2013\u2014\u2015\u2212"
)

// maxDigits is E.164's. What stands for its plus sign in some countries begins with 0 and has up to three more.
const maxDigits = 15

// Clean is the normal form of a recipient: what a channel's provider gets, and what limits, lists and erasure go by. A recipient
// that breaks the channel's rule comes back with it, and with nothing taken away but what surrounds it. Whether a text is UTF-8,
// and which control characters it has, is left to the caller.
func Clean(channel, recipient string) (clean, rule string) {
	if isClean(channel, recipient) {
		return recipient, ""
	}
	if !utf8.ValidString(recipient) {
		return recipient, ""
	}
	recipient = strings.Trim(recipient, blanks+unseen+marks)
	switch channel {
	case email:
		return cleanEmail(recipient)
	case sms:
		return cleanNumber(recipient)
	default:
		return recipient, ""
	}
}

// Dropped are the characters that may be in a recipient and not in its normal form, each a text. Those that notifyq refused at all
// times are left out.
func Dropped() []string { return strings.Split(blanks+unseen+between+"()", "") }

// Letters is a text without the characters in Dropped, which all forms of a recipient have in common.
func Letters(text string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(blanks+unseen+between+"()", r) {
			return -1
		}
		return r
	}, text)
}

// isClean tells in one pass what nearly all recipients are: without anything to take away or to refuse.
func isClean(channel, recipient string) bool {
	for i := range len(recipient) {
		c := recipient[i]
		if c <= ' ' || c > '~' || channel == sms && c != '+' && (c < '0' || c > '9') {
			return false
		}
	}
	return channel != email || recipient == "" || recipient[0] != '@' && recipient[len(recipient)-1] != '@'
}

// cleanEmail takes an address, or one with a name before it: Ann Lee <ann@example.com>. A text without an @ is an id that the
// provider knows, and one with quotes, comments or a list is more than an address: providers differ in what they make of it.
func cleanEmail(recipient string) (clean, rule string) {
	open := strings.LastIndexByte(recipient, '<')
	if open < 0 || !strings.HasSuffix(recipient, ">") {
		return cleanAddress(recipient)
	}
	inner, rule := cleanAddress(recipient[open+1 : len(recipient)-1])
	return recipient[:open+1] + inner + ">", rule
}

func cleanAddress(text string) (clean, rule string) {
	if !strings.Contains(text, "@") || strings.ContainsAny(text, `"(),;<>`) {
		return text, ""
	}
	var b strings.Builder
	last, gap := '@', false // blanks beside the @ part no words
	for i, r := range text {
		switch {
		case isJoiner(r) && last > unicode.MaxASCII && !startsASCII(text[i+utf8.RuneLen(r):]):
		case strings.ContainsRune(unseen, r):
			continue
		case strings.ContainsRune(blanks, r):
			gap = true
			continue
		case gap && last != '@' && r != '@', unicode.Is(unicode.Cf, r):
			return text, ruleBlank
		}
		b.WriteRune(r)
		last, gap = r, false
	}
	clean = b.String()
	if clean[0] == '@' || last == '@' {
		return text, ruleParts
	}
	return clean, ""
}

// isJoiner tells what is part of some words: without it, a domain in Persian or Sinhala is another one.
func isJoiner(r rune) bool { return r == '\u200c' || r == '\u200d' }

func startsASCII(text string) bool { return text == "" || text[0] <= unicode.MaxASCII }

// cleanNumber takes away what stands between the digits of a phone number. The digits stay as they are, and so does a (0), which is
// dialled in some countries and not in others. A text with anything else in it is an id that the provider knows.
func cleanNumber(recipient string) (clean, rule string) {
	var b strings.Builder
	digits, numbers, most := 0, 1, maxDigits
	for _, r := range recipient {
		switch {
		case r >= '0' && r <= '9':
			if digits++; digits == 1 && r == '0' {
				most += 3
			}
		case r == '+' && digits > 0:
			numbers++
		case r == '+', r == '/', r == '(', r == ')':
		case strings.ContainsRune(blanks+unseen+between+marks, r):
			continue
		default:
			return recipient, ""
		}
		b.WriteRune(r)
	}
	switch {
	case digits == 0:
		return recipient, ""
	case numbers == 1 && digits <= most:
	case b.Len() == len(recipient): // nothing parts the digits: an id of its own kind
		return recipient, ""
	default:
		return recipient, ruleNumber
	}
	// The first pair keeps (0) from the others.
	return strings.NewReplacer("(0)", "(0)", "(", "", ")", "").Replace(b.String()), ""
}

// Dialled guesses what people may have written for a number of E.164: with what stands for its plus sign, without it, and as it is dialled
// within its country. A country's code has one to three digits. It returns nothing for any other text.
func Dialled(number string) (guesses []string) {
	digits, ok := strings.CutPrefix(number, "+")
	if !ok || len(digits) < 7 || len(digits) > maxDigits || strings.Trim(digits, "0123456789") != "" {
		return nil
	}
	guesses = []string{digits, "00" + digits, "011" + digits}
	for i := 1; i <= 3; i++ {
		country, national := digits[:i], digits[i:]
		guesses = append(guesses, national, "0"+national, "8"+national, "+"+country+"0"+national)
	}
	return guesses
}

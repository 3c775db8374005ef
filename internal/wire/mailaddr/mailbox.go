package mailaddr

import (
	"errors"
	"fmt"
	"io"
	"mime"
	"net/mail"
	"strings"

	"golang.org/x/text/encoding/charmap"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
)

// Mailbox returns the name that a reader should see for "Name <address>", and the address, which it does not validate.
// Parentheses, and quotes within the name, are part of it. An encoded word stays as written if it cannot be shown.
func Mailbox(text string) (name, address string) {
	name, address = mailsyntax.Split(text)
	if name == "" {
		return "", address
	}
	return shownName(text, name), address
}

// Sender is like [Mailbox], but the name may mention an address in quotes or parentheses. A recipient's may not, because SQL
// must find the same address.
func Sender(text string) (name, address string) {
	name, address = Mailbox(text)
	if address != text {
		return name, address
	}

	parsed, err := mail.ParseAddress(text)
	if err != nil {
		return "", text
	}

	written, ok := strings.CutSuffix(text, "<"+parsed.Address+">")
	if !ok {
		return "", text
	}

	return shownName(text, strings.TrimSpace(written)), parsed.Address
}

// HidesControl reports whether the name in a mailbox has an encoded control character.
func HidesControl(text string) bool {
	if !strings.Contains(text, "=?") {
		return false
	}
	parsed, err := mail.ParseAddress(text)
	if err != nil {
		return false
	}
	return !IsHeaderSafe(parsed.Name)
}

// requoted matches a name that a program has put in quotes without escaping its own, as in "John "JJ" Doe".
var requoted = lazyregexp.New(`^"(?:[^"]* "[^" ][^"]*")+[^"]*"$`)

func shownName(text, name string) string {
	if strings.HasPrefix(name, `"`) && strings.HasPrefix(strings.TrimSpace(text), name) && requoted.MatchString(name) {
		name = name[1 : len(name)-1]
	}

	written := text[:strings.LastIndexByte(text, '<')]
	if !strings.Contains(written, "=?") { // also if it is escaped, as in "=\?"
		return name
	}

	// Like mail clients, and unlike RFC 2047, it also decodes within quotes.
	decoder := mime.WordDecoder{CharsetReader: singleByteCharset}
	decoded, err := decoder.DecodeHeader(name)
	if err != nil {
		return name
	}
	if !IsHeaderSafe(decoded) || strings.ContainsRune(decoded, '\ufffd') {
		return name
	}
	return decoded
}

// singleByteCharset reads charsets such as windows-1252. The tables of Chinese, Japanese and Korean are too large to link.
func singleByteCharset(charset string, r io.Reader) (io.Reader, error) {
	for _, known := range charmap.All {
		name := strings.ReplaceAll(fmt.Sprint(known), " ", "-")
		if strings.EqualFold(name, charset) {
			return known.NewDecoder().Reader(r), nil
		}
	}
	return nil, errors.ErrUnsupported
}

package reveal

import (
	"bytes"
	"hash/crc32"
	"html"
	"net/url"
	"slices"

	"github.com/notifyq/notifyq/internal/policy/optout"
)

// shownLink replaces the unsubscribe link. Its top-level domain is reserved, and never resolves.
const shownLink = "https://unsubscribe.invalid/link"

// WithShownLink replaces each spelling of a working unsubscribe link with shownLink.
func WithShownLink(payload []byte, link string) []byte {
	if link == "" {
		return payload
	}

	for _, spelling := range slices.Compact([]string{link, html.EscapeString(link), url.QueryEscape(link)}) {
		payload = replaceLink(payload, []byte(spelling))
	}

	return optout.Fill(payload, shownLink)
}

// replaceLink is bytes.ReplaceAll with shownLink. This runs for every mail, and package bytes takes many times as long to find
// a long string, or one that starts with a letter. So it searches for a short piece that starts at the scheme's colon.
func replaceLink(payload, link []byte) []byte {
	const pieceBytes = 24
	skipped := max(bytes.IndexAny(link, ":%"), 0)
	piece := link[skipped:min(skipped+pieceBytes, len(link))]

	var out []byte
	for at := 0; at+len(link) <= len(payload); {
		i := bytes.Index(payload[at+skipped:], piece)
		if i < 0 {
			break
		}

		at += i
		if !bytes.HasPrefix(payload[at:], link) {
			at++
			continue
		}

		out = slices.Grow(out, len(payload))
		out = append(out, payload[:at]...)
		out = append(out, shownLink...)
		payload = payload[at+len(link):]
		at = 0
	}

	if out == nil {
		return payload
	}

	return append(out, payload...)
}

// Checksum is stored with a sent message, to tell whether rendering it again gives the same text.
func Checksum(message []byte) uint16 { return uint16(crc32.ChecksumIEEE(message)) }

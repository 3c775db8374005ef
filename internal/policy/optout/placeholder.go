package optout

import "bytes"

// maxLinks bounds the growth of a payload for each spelling.
const maxLinks = 100

// HTML templates and editors percent-encode the braces in an href.
var placeholders = [...]string{"{{unsubscribe_url}}", "{{ unsubscribe_url }}", "%7B%7Bunsubscribe_url%7D%7D", "%7b%7bunsubscribe_url%7d%7d"}

// Fill returns a JSON payload with link in place of its placeholders. It never modifies payload, and link must need no
// escaping.
func Fill(payload []byte, link string) []byte {
	for _, p := range placeholders {
		if bytes.Contains(payload, []byte(p)) {
			payload = bytes.Replace(payload, []byte(p), []byte(link), maxLinks)
		}
	}
	return payload
}

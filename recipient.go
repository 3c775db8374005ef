package notifyq

import (
	"context"

	"github.com/notifyq/notifyq/internal/operate/jobs"
)

// RecipientTagger returns a function that gives a recipient a tag such as "k7f2". Show the tag beside a masked
// recipient, so that users can tell recipients apart without seeing them.
//
// A tag has four characters. Spellings of one address have the same tag in every process. Two recipients share a tag
// with a chance of one in a million. The tag is a keyed hash, so it cannot be computed from a guessed address. The key
// is that of the suppression list, and is created on first use. An empty recipient has an empty tag.
func (c *Client) RecipientTagger(ctx context.Context) (func(channel Channel, recipient string) string, error) {
	return jobs.RecipientTagger(ctx, c.base())
}

package notifyq

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
)

// formsListed limits the search for a recipient's spellings to about a second in interactive calls. Typical tables need
// a hundredth of that.
const formsListed = 1000

// recipientKeys returns the keys under which the recipient's jobs may be stored. A nil tenant or an empty channel
// matches all. Each job matches at most one key. For steps, see store.Forms.
func (c *Client) recipientKeys(
	ctx context.Context, server *pgxpool.Pool, tenant *string, channel Channel, recipient string, steps int,
) ([]store.RecipientKey, error) {
	clean, _ := address.Clean("", recipient)
	if err := checkRecipient("Recipient", "", clean); err != nil {
		return nil, err
	}
	channels, err := c.channelsOf(ctx, server, tenant, channel)
	if err != nil {
		return nil, err
	}
	var found recipientKeys
	for _, ch := range channels {
		found.add(ch, c.recipientKey(ch, recipient))
		found.add(ch, c.cfg.RecipientKey(ch, recipient)) // older releases did not normalize recipients
	}
	if len(found) == 0 {
		return nil, invalid("RecipientKey", "must not be empty or blank")
	}
	forms, err := c.store.Forms(ctx, server, tenant, c.letters(found, channels, recipient), address.Dropped(), c.ownKeys, steps)
	if err != nil {
		return nil, err
	}
	for _, ch := range channels {
		normal := c.recipientKey(ch, recipient)
		for _, form := range forms {
			if isRecipientKey(normal) && c.recipientKey(ch, form.Recipient) == normal {
				found.add(ch, form.Key)
			}
		}
	}
	return found, nil
}

// recipientKey normalizes the recipient and returns its key.
func (c *Client) recipientKey(channel Channel, recipient string) string {
	clean, _ := address.Clean(string(channel), recipient)
	converted, _ := c.convertRecipient(channel, clean)
	return c.cfg.RecipientKey(channel, address.Bare(converted))
}

type recipientKeys []store.RecipientKey

// add adds a key for one channel, or for all if channel is empty. Keys are per channel because two strings can be the
// same phone number but different IDs.
func (k *recipientKeys) add(channel Channel, key string) {
	added, everywhere := store.RecipientKey{Key: key, Channel: string(channel)}, store.RecipientKey{Key: key}
	if !isRecipientKey(key) || slices.Contains(*k, added) || slices.Contains(*k, everywhere) {
		return
	}
	if added == everywhere {
		*k = slices.DeleteFunc(*k, func(there store.RecipientKey) bool { return there.Key == key })
	}
	*k = append(*k, added)
}

// isRecipientKey reports whether key is valid for a job.
func isRecipientKey(key string) bool { return checkRecipient("RecipientKey", "", key) == nil }

// letters returns the distinct search terms for the recipient's possible keys. Jobs stored before RecipientKey was
// configured may use any spelling as their key. False matches are harmless, because the caller compares the results.
func (c *Client) letters(found recipientKeys, channels []Channel, recipient string) (all []string) {
	add := func(text string) {
		text = address.Letters(text)
		if !slices.ContainsFunc(all, func(there string) bool {
			return there == text || c.ownKeys && strings.EqualFold(there, text) // the search covers both cases
		}) {
			all = append(all, text)
		}
	}
	for _, key := range found {
		add(key.Key)
		if c.ownKeys {
			for _, guess := range address.Dialled(key.Key) {
				add(guess)
			}
		}
	}
	for _, channel := range channels {
		clean, _ := address.Clean(string(channel), recipient)
		add(clean)
	}
	return all
}

// channelsOf returns the channels to search: the given one, or all known channels plus the empty channel as a wildcard.
// It queries the database only if there is a custom RecipientKey.
func (c *Client) channelsOf(ctx context.Context, server *pgxpool.Pool, tenant *string, channel Channel) ([]Channel, error) {
	if channel != "" {
		return []Channel{channel}, nil
	}
	channels := append([]Channel{"", ChannelEmail, ChannelSMS, ChannelPush}, c.cfg.Channels...)
	if !c.ownKeys {
		return channels, nil
	}
	used, err := c.store.Channels(ctx, server, tenant)
	for _, ch := range used {
		channels = append(channels, Channel(ch))
	}
	return channels, err
}

package notifyq

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
)

// recipient.go finds the jobs of a recipient, however it was written.

// formsListed bounds the search for forms of a recipient where people wait for the answer: a second. Usual tables need a hundredth.
const formsListed = 1000

// recipientKeys are the keys under which a tenant, or any if it is nil, may have jobs to a recipient in channel, which may be empty for
// any. No job has two of them. The server says which there are; steps is as for store.Forms.
func (c *Client) recipientKeys(
	ctx context.Context, server *pgxpool.Pool, tenant *string, channel Channel, recipient string, steps int,
) ([]store.RecipientKey, error) {
	clean, _ := address.Clean("", recipient)
	if err := checkName("Recipient", clean, MaxRecipientBytes); err != nil {
		return nil, err
	}
	channels, err := c.channelsOf(ctx, server, tenant, channel)
	if err != nil {
		return nil, err
	}
	var found recipientKeys
	for _, ch := range channels {
		found.add(ch, c.recipientKey(ch, recipient))
		found.add(ch, c.cfg.RecipientKey(ch, recipient)) // the first release stored what was made of the recipient as given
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

// recipientKey is the key of a recipient's normal form.
func (c *Client) recipientKey(channel Channel, recipient string) string {
	clean, _ := address.Clean(string(channel), recipient)
	return c.cfg.RecipientKey(channel, clean)
}

type recipientKeys []store.RecipientKey

// add adds a key in one channel, since two ids may be the same as phone numbers and nowhere else, or in all if that is empty.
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

// isRecipientKey tells what a job can have.
func isRecipientKey(key string) bool { return checkName("RecipientKey", key, MaxRecipientBytes) == nil }

// letters are those of the keys that the recipient may have in the database, each once. Jobs from before the service had a RecipientKey
// have the normal form of one spelling or another as their key. A wrong guess does no harm: what is found is compared.
func (c *Client) letters(found recipientKeys, channels []Channel, recipient string) (all []string) {
	add := func(text string) {
		text = address.Letters(text)
		if !slices.ContainsFunc(all, func(there string) bool {
			return there == text || c.ownKeys && strings.EqualFold(there, text) // both cases are looked for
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

// channelsOf are the channels that a recipient may have jobs in, if none is named: those that are known, and the empty one for the
// others. The database is asked only for a RecipientKey that may tell them apart.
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

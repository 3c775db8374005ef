package notifyq

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
)

const defaultEmailPayloadBytes = 10 << 20

// StoreContent stores a string of up to 40 MiB, such as an HTML body or a base64 attachment, and returns its ID. A
// payload can then use {"$contentRef": ID} in place of the string. Storing the same string again returns the same ID.
//
// The content belongs to the client's tenant, or to jobs without a tenant; see [Client.ForTenant]. It is kept for at
// least 24 hours and as long as a job uses it. Erasing the last job that uses it deletes it immediately.
//
// Payloads over [MaxPayloadBytes] share their common content automatically, without this call.
func (c *Client) StoreContent(ctx context.Context, text string) (id string, err error) {
	switch {
	case text == "" || len(text) > content.MaxBytes:
		return "", invalid("Content", fmt.Sprintf("must be 1 to %d bytes", content.MaxBytes))
	case !utf8.ValidString(text) || strings.ContainsRune(text, 0):
		return "", invalid("Content", "must be UTF-8 text without U+0000; encode a file as base64")
	}
	var tenant string
	if c.tenant != nil {
		tenant = *c.tenant
	}
	err = c.inTx(ctx, func(tx store.Querier) (err error) {
		id, err = c.store.StoreContent(ctx, tx, tenant, text)
		return err
	})
	if err != nil {
		return "", databaseError("store content", err)
	}
	return id, nil
}

// PayloadLimit returns the size in bytes of the largest payload that the client accepts on a channel. For the empty
// channel, it returns the highest limit of any channel.
func (c *Client) PayloadLimit(channel Channel) int {
	switch limit, configured := c.cfg.PayloadLimits[channel]; {
	case configured:
		return limit
	case channel == ChannelEmail:
		return defaultEmailPayloadBytes
	case channel != "":
		return MaxPayloadBytes
	}
	highest := c.PayloadLimit(ChannelEmail)
	for _, limit := range c.cfg.PayloadLimits {
		highest = max(highest, limit)
	}
	return highest
}

func checkPayloadLimits(limits map[Channel]int) (err error) {
	for channel, limit := range limits {
		err = errors.Join(err, checkChannel("PayloadLimits", channel))
		if limit < MaxPayloadBytes || limit > content.MaxBytes {
			rule := fmt.Sprintf("must be between %d and %d", MaxPayloadBytes, content.MaxBytes)
			err = errors.Join(err, invalid(fmt.Sprintf("PayloadLimits[%s]", channel), rule))
		}
	}
	return err
}

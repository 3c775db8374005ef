package erase

// This file makes the opt-outs of waiting sign-ups outlast an erasure or a purge. They become hashes, like those of stored users.
// A worker does the same for the users whom it cannot store.

import (
	"context"
	"slices"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/spelling"
	"github.com/notifyq/notifyq/notifyqtype"
)

// SignUps selects the addresses that are about to lose their waiting opt-outs.
type SignUps struct {
	Tenant *string  // nil for all
	Users  []string // nil for all

	// Waiting means that the sign-ups stay. The hashes then go when their users are stored.
	Waiting bool

	matches func(address string) bool // nil for all
}

// KeepOptOuts hashes the selected opt-outs in tx. It must precede the removal of the sign-ups. It stores no user, and locks no request.
func KeepOptOuts(ctx context.Context, c *action.Client, tx store.Querier, selected SignUps) error {
	const batch = 1000

	if c.IsReplay() { // the hashes have their own events
		return nil
	}

	owners, err := c.Store.OptingOutUsers(ctx, tx, selected.Tenant, selected.Users)
	if err != nil {
		return err
	}
	if len(owners) == 0 {
		return nil
	}

	served, err := c.Store.ServedChannels(ctx, tx)
	if err != nil {
		return err
	}
	known := append(served, string(notifyqtype.ChannelEmail), string(notifyqtype.ChannelSMS), string(notifyqtype.ChannelPush))

	var entries []store.Suppression
	for _, owner := range owners {
		for _, a := range owner.Addresses {
			if selected.matches == nil || selected.matches(a.Address) {
				entries = append(entries, optOutsOf(c, &owner, spelling.Word(a.Channel, known), a.Address, known)...)
			}
		}
	}

	if !selected.Waiting {
		if err := c.Store.RemoveSignUpHashes(ctx, tx, entries); err != nil {
			return err
		}

		for i := range entries {
			entries[i].SignUp = ""
		}
	}

	for part := range slices.Chunk(entries, batch) {
		if err := c.Store.HashOptOuts(ctx, tx, part); err != nil {
			return err
		}
	}
	return nil
}

// optOutsOf returns the entries for one of the owner's addresses. An invalid address has none.
func optOutsOf(c *action.Client, owner *store.OptingOutUser, channel, text string, known []string) []store.Suppression {
	typed := notifyqtype.Channel(channel)
	clean, brokenRule := address.Clean(channel, text)
	if brokenRule != "" || action.CheckChannel("Channel", typed) != nil || action.CheckRecipient("Recipient", typed, clean) != nil {
		return nil
	}

	entries := owner.OptOutsAt(store.SignUpAddress{Channel: channel, Address: c.SuppressionAddress(typed, text)}, known)
	for i := range entries {
		entries[i].SignUp = owner.ID
	}
	return entries
}

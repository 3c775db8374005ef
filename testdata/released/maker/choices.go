package main

import (
	"context"
	"encoding/json"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

const (
	email = notifyq.ChannelEmail
	sms   = notifyq.ChannelSMS
	fax   = notifyq.Channel("FAX") // every user has an address on it, but news does not declare it
)

func on(category string, channel notifyq.Channel) users.Preference {
	return users.Preference{Category: category, Channel: channel, Enabled: true}
}

func off(category string, channel notifyq.Channel) users.Preference {
	return users.Preference{Category: category, Channel: channel}
}

// choices stores each form of a choice. A user's ID says what she did, and her addresses are derived from it.
type choices struct {
	*maker
	ctx    context.Context
	client *notifyq.Client
	people *users.Client
}

func addressesOf(name string) map[notifyq.Channel]string {
	return map[notifyq.Channel]string{
		email: name + "@choices.test",
		sms:   name + "@sms.choices.test",
		fax:   name + "@fax.choices.test",
	}
}

func (c *choices) declare() {
	for name, via := range map[string][]users.Via{
		"news":   {{Channel: email}, {Channel: sms}},
		"offers": {{Channel: email, OptIn: true}, {Channel: sms}},
		"orders": {{Channel: fax}},
	} {
		check(c.people.SetCategory(c.ctx, name, users.Category{Via: via}))
		check(c.client.Policies().Set(c.ctx, name, notifyq.Policy{Unsubscribe: true}, operator))
	}
}

func (c *choices) acme() *users.Client { return c.people.ForTenant("acme") }

// choose stores a user, who then makes one choice after another.
func (c *choices) choose(id string, changes ...users.Preference) {
	check(c.acme().Put(c.ctx, users.User{ID: id, Addresses: addressesOf(id)}))
	for _, change := range changes {
		_, err := c.acme().SetPreferences(c.ctx, id, change)
		check(err)
	}
}

// unsubscribe adds an entry for news to an email address.
func (c *choices) unsubscribe(name string) {
	_, err := c.client.Suppressions().Add(c.ctx, notifyq.Suppression{
		Tenant:   "acme",
		Channel:  email,
		Address:  addressesOf(name)[email],
		Category: "news",
		Reason:   notifyq.SuppressionUnsubscribe,
	}, operator)
	check(err)
}

// removeOptOut is an operator's removal of the entry that stands for a user's opt-out of news by email.
func (c *choices) removeOptOut(id string) {
	_, err := c.client.Suppressions().Remove(c.ctx, notifyq.SuppressionFilter{
		Tenant:   "acme",
		Channel:  email,
		Address:  addressesOf(id)[email],
		Category: "news",
		Reason:   notifyq.SuppressionUnsubscribe,
	}, operator)
	check(err)
}

// signUp requests a notice whose new user brings preferences. Its key is the user's ID.
func (c *choices) signUp(id string, preferences ...users.Preference) {
	var entries []members
	for _, p := range preferences {
		entries = append(entries, members{"category": p.Category, "channel": p.Channel, "enabled": p.Enabled})
	}

	text, err := json.Marshal(members{
		"idempotencyKey": id,
		"tenant":         "acme",
		"category":       "news",
		"template":       "mention",
		"to":             []string{id},
		"data":           variables(id),
		"newUsers":       []members{{"id": id, "addresses": addressesOf(id), "preferences": entries}},
	})
	check(err)

	var detail *string
	check(c.pool.QueryRow(c.ctx, "select detail from notify_json($1)", string(text)).Scan(&detail))
	if detail != nil {
		panic(id + ": " + *detail)
	}
}

func (c *choices) ownChoices() {
	c.choose("undecided")
	c.choose("channel-off", off("news", email))
	c.choose("opted-in", on("offers", email))

	c.choose("all-email-off", off(users.AllCategories, email))
	c.choose("all-email-off-but-news", off(users.AllCategories, email), on("news", email))
	c.choose("all-email-on-again", off("news", sms), on("offers", email), off(users.AllCategories, email), on(users.AllCategories, email))
	c.choose("all-email-on-but-news", off("news", users.AllChannels), off(users.AllCategories, email), on(users.AllCategories, email))

	c.choose("category-off", off("news", users.AllChannels))
	c.choose("category-off-but-sms", off("news", users.AllChannels), on("news", sms))
	c.choose("category-on-again", off("news", users.AllChannels), on("news", users.AllChannels))
}

func (c *choices) removals() {
	c.choose("removed", off("news", email))
	c.removeOptOut("removed")

	c.choose("removed-from-category", off("news", users.AllChannels))
	c.removeOptOut("removed-from-category")
}

// imports needs a running worker for its sign-ups.
func (c *choices) imports() {
	for id, preference := range map[string]users.Preference{
		"imported-opt-in":  on("offers", email),
		"imported-opt-out": off("news", email),
	} {
		check(c.acme().Put(c.ctx, users.User{ID: id, Addresses: addressesOf(id), Preferences: []users.Preference{preference}}))
	}

	c.signUp("signed-up", off("news", email))

	// A sign-up's opt-out is dated before her own opt-in.
	c.choose("backdated-channel", on("offers", email))
	c.signUp("backdated-channel", off(users.AllCategories, email))
	c.choose("backdated-category", on("news", sms))
	c.signUp("backdated-category", off("news", users.AllChannels))
}

func (c *choices) addressEntries() {
	c.choose("unsubscribed")
	c.unsubscribe("unsubscribed")

	for _, id := range []string{"moved", "succeeded"} {
		check(c.acme().Put(c.ctx, users.User{ID: id, Addresses: addressesOf(id + "-before")}))
		c.unsubscribe(id + "-before")
		c.choose(id)
	}

	// Her entry is copied to her preferences when another user gets the address.
	check(c.acme().Put(c.ctx, users.User{ID: "succeeded-before", Addresses: addressesOf("succeeded-before")}))

	c.choose("erased", off("news", email))
	_, err := c.acme().Erase(c.ctx, "erased", operator)
	check(err)
}

// leaveSignUps stores sign-ups that no worker sees.
func (c *choices) leaveSignUps() {
	c.signUp("waiting-channel-off", off("news", email))
	c.signUp("waiting-all-email-off", off(users.AllCategories, email))
	c.signUp("waiting-category-off", off("news", users.AllChannels))
	c.signUp("waiting-opt-in", on("offers", email))

	c.choose("waiting-stored")
	c.signUp("waiting-stored", off("news", email))
	c.choose("waiting-outranked", on("news", email))
	c.signUp("waiting-outranked", off("news", email))
}

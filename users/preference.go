package users

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// maxPreferences allows every channel and fallback of every category.
const maxPreferences = maxCategories * maxVia * 2

// AllCategories is the Category of a [Preference] that turns a whole channel off, also for future categories, or on again.
// Essential categories are not affected. Turning the channel on restores each category's own choice or default.
const AllCategories = "*"

// AllChannels is the Channel of a [Preference] that turns a whole category off, also on channels that it gains later.
// Turning the category on turns on its channels, except those that have Via.OptIn or are off for [AllCategories].
const AllChannels notifyq.Channel = "*"

// Preference is whether a user wants one category on one channel. An essential category is always on. Otherwise, the user's
// latest choice applies, or else the category's default.
type Preference struct {
	Category string          `json:"category"`
	Channel  notifyq.Channel `json:"channel"`
	Enabled  bool            `json:"enabled"`

	// The remaining fields are only results.

	// Title is the category's title, or else its name.
	Title string `json:"title"`

	// Description is the category's description.
	Description string `json:"description,omitempty"`

	// Essential means that the category's policy is essential, so it cannot be turned off.
	Essential bool `json:"essential"`

	// FallbackFor is set if Channel is only the fallback of that channel. Turning off that channel also stops its fallback.
	FallbackFor notifyq.Channel `json:"fallbackFor,omitempty"`

	// Blocked is the reason of a suppression that stops these notifications, and that opting in does not remove. It is
	// "unsubscribe" only for an entry that covers every category or every tenant.
	Blocked notifyq.SuppressionReason `json:"blocked,omitempty"`

	// ChannelOff means that the user has turned off [AllCategories] on Channel. A later opt-in to the category overrides that.
	// An entry that is sent back with ChannelOff and without Enabled changes nothing.
	ChannelOff bool `json:"channelOff,omitempty"`

	// CategoryOff means that the user has turned off [AllChannels] of Category. A later opt-in overrides that only for its channel,
	// until every channel is on. An entry that is sent back with CategoryOff and without Enabled changes nothing.
	CategoryOff bool `json:"categoryOff,omitempty"`
}

// Values of user_preferences.source. Store.KeepOptOuts writes fromAddress, and Put writes "import".
const (
	fromAPI     = "api"
	fromToken   = "token"
	fromPage    = "page"
	fromLink    = "link"
	fromAddress = "address"
)

// subject is what a preference or a link is about.
type subject struct {
	category string
	channel  notifyq.Channel
}

func (p *Preference) subject() subject { return subject{category: p.Category, channel: p.Channel} }

// appliesTo reports whether p decides about s.
func (p *Preference) appliesTo(s subject) bool {
	return strings.EqualFold(p.Category, s.category) && covers(p.Channel, s.channel)
}

const essentialNamesSQL = `
select p.category from @category_policies p where p.category = any($1::text[]) and ` + isEssentialSQL

const isEssentialSQL = `not p.override and p.tenant = '' and p.rules ->> 'essential' = 'true'`

// defaultPreferences returns an entry for each declared channel. It adds one for linked if that is set and is not declared,
// because a link must keep working after its category has changed.
func (c *Client) defaultPreferences(ctx context.Context, q store.Querier, linked subject) ([]Preference, error) {
	categories, err := c.loadCategories(ctx, q)
	if err != nil {
		return nil, err
	}

	list := []Preference{}
	names := slices.Sorted(maps.Keys(categories))
	for _, name := range names {
		list = appendDefaults(list, name, categories[name])
	}

	if linked != (subject{}) && findPreference(list, linked) == nil {
		title := cmp.Or(categories[linked.category].Title, linked.category)
		list = append(list, Preference{Category: linked.category, Title: title, Channel: linked.channel, Enabled: true})
		slices.SortStableFunc(list, func(a, b Preference) int { return cmp.Compare(a.Category, b.Category) })
	}

	var name string
	essential := map[string]bool{}
	args := []any{append(names, linked.category)}
	targets := []any{&name}
	err = c.query(ctx, q, essentialNamesSQL, args, targets, func() error {
		essential[name] = true
		return nil
	})
	if err != nil {
		return nil, err
	}

	for i := range list {
		list[i].Essential = essential[list[i].Category]
	}
	return list, nil
}

// appendDefaults adds the default preference for each channel and fallback of a category.
func appendDefaults(list []Preference, name string, cat Category) []Preference {
	title := cmp.Or(cat.Title, name)
	for _, via := range cat.Via {
		list = append(list, Preference{
			Category:    name,
			Title:       title,
			Description: cat.Description,
			Channel:     via.Channel,
			Enabled:     !via.OptIn,
		})

		if via.Fallback != "" {
			list = append(list, Preference{
				Category:    name,
				Title:       title,
				Description: cat.Description,
				Channel:     via.Fallback,
				Enabled:     true,
				FallbackFor: via.Channel,
			})
		}
	}

	return list
}

func (c *Client) listPreferences(
	ctx context.Context,
	q store.Querier,
	ref uuid.UUID,
	linked subject,
) ([]Preference, []contactSuppressions, error) {
	list, err := c.defaultPreferences(ctx, q, linked)
	if err != nil {
		return nil, nil, err
	}
	return c.applyChoices(ctx, q, ref, list)
}

// applyChoices returns a user's preferences, given the result of defaultPreferences.
func (c *Client) applyChoices(
	ctx context.Context,
	q store.Querier,
	ref uuid.UUID,
	defaults []Preference,
) ([]Preference, []contactSuppressions, error) {
	stored, err := c.loadConsent(ctx, q, ref)
	if err != nil {
		return nil, nil, err
	}
	return c.applyConsent(defaults, stored), stored.contacts, nil
}

// consent is everything stored that decides a user's preferences.
type consent struct {
	chosen   choices
	contacts []contactSuppressions
}

func (c *Client) loadConsent(ctx context.Context, q store.Querier, ref uuid.UUID) (consent, error) {
	all, err := c.loadChoices(ctx, q, ref)
	if err != nil {
		return consent{}, err
	}

	contacts, err := c.loadSuppressible(ctx, q, ref)
	if err != nil {
		return consent{}, err
	}
	return consent{chosen: all[ref], contacts: contacts}, nil
}

func (c *Client) applyConsent(defaults []Preference, stored consent) []Preference {
	list := slices.Clone(defaults)
	for i := range list {
		pref := &list[i]
		_, categoryOff := stored.chosen.categoryOff(pref.Category)
		pref.Enabled = pref.Essential || stored.chosen.enabled(pref.Category, pref.Channel, pref.Enabled)
		pref.ChannelOff = !pref.Essential && stored.chosen.channelOff(pref.Channel)
		pref.CategoryOff = !pref.Essential && categoryOff
		c.applySuppressions(pref, stored.contacts)
	}
	return list
}

func findPreference(list []Preference, s subject) *Preference {
	for i := range list {
		if list[i].appliesTo(s) {
			return &list[i]
		}
	}
	return nil
}

// Preferences returns an entry for each channel of each category, sorted by category, or [notifyq.ErrNotFound].
// An unsubscribe entry of the user's current or past address shows as off.
func (c *Client) Preferences(ctx context.Context, id string) (list []Preference, err error) {
	err = c.readUser(ctx, "get preferences", id, func(q store.Querier, user signer) (err error) {
		list, _, err = c.listPreferences(ctx, q, user.ref, subject{})
		return err
	})
	return list, err
}

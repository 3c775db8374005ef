package users

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/consent"
	"github.com/notifyq/notifyq/internal/store"
)

// maxPreferences allows every channel and fallback of every category.
const maxPreferences = maxCategories * maxVia * 2

// AllCategories is the Category of a [Preference] that turns a whole channel off, also for future categories, or on again.
// Essential categories are not affected. Turning the channel on restores each category's own choice or default.
const AllCategories = "*"

// AllChannels is the Channel of a [Preference] that turns a whole category off, also on channels that it gains later.
// Turning the category on withdraws its opt-outs. Each channel then has the user's earlier opt-in, or else its default.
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
	// "unsubscribe" only for an entry that covers more than this preference. Turning on [AllCategories] removes the tenant's own.
	Blocked notifyq.SuppressionReason `json:"blocked,omitempty"`

	// ChannelOff means that the user has turned off [AllCategories] on Channel, or that her address is unsubscribed from them.
	// A later opt-in to the category overrides that, unless Blocked is set.
	// An entry that is sent back with ChannelOff and without Enabled changes nothing.
	ChannelOff bool `json:"channelOff,omitempty"`

	// CategoryOff means that the user has turned off [AllChannels] of Category. A later opt-in overrides that only for its channel,
	// until every channel is on. A sign-up's opt-out stays even then.
	// An entry that is sent back with CategoryOff and without Enabled changes nothing.
	CategoryOff bool `json:"categoryOff,omitempty"`
}

// Values of user_preferences.source. Package store has the others.
const (
	fromAPI    = "api"
	fromToken  = "token"
	fromPage   = "page"
	fromLink   = "link"
	fromImport = "import"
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

// essentialOfferedSQL selects among the declared categories and $2, for the tenant $1.
const essentialOfferedSQL = `
select n.category
  from (select $1::text, unnest(array(select c.name from @user_categories c order by c.name) || $2::text)) n (tenant, category)
 where ` + store.IsEssentialSQL

// defaultPreferences returns an entry for each declared channel. It adds one for linked if that is set and is not declared,
// because a link must keep working after its category has changed.
func (c *Client) defaultPreferences(ctx context.Context, q store.Querier, linked subject) ([]Preference, error) {
	var found foundDefaults
	if err := c.store.QueryAll(ctx, q, c.defaultsStmts(&found, linked)...); err != nil {
		return nil, err
	}
	return found.list(linked), nil
}

// foundDefaults is the result of defaultsStmts.
type foundDefaults struct {
	categories map[string]Category
	essential  map[string]bool
}

func (c *Client) defaultsStmts(found *foundDefaults, linked subject) []store.Stmt {
	found.categories = map[string]Category{}
	found.essential = map[string]bool{}

	var name string
	readEssential := c.stmt(essentialOfferedSQL, []any{c.tenant, linked.category}, []any{&name}, func() error {
		found.essential[name] = true
		return nil
	})
	return []store.Stmt{c.categoriesStmt(found.categories), readEssential}
}

func (f *foundDefaults) list(linked subject) []Preference {
	list := []Preference{}
	for _, name := range slices.Sorted(maps.Keys(f.categories)) {
		list = appendDefaults(list, name, f.categories[name])
	}

	if linked != (subject{}) && findPreference(list, linked) == nil {
		title := cmp.Or(f.categories[linked.category].Title, linked.category)
		list = append(list, Preference{Category: linked.category, Title: title, Channel: linked.channel, Enabled: true})
		slices.SortStableFunc(list, func(a, b Preference) int { return cmp.Compare(a.Category, b.Category) })
	}

	for i := range list {
		list[i].Essential = f.essential[list[i].Category]
	}
	return list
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
) ([]Preference, storedConsent, error) {
	var defaults foundDefaults
	stored, err := c.loadConsent(ctx, q, ref, c.defaultsStmts(&defaults, linked)...)
	if err != nil {
		return nil, storedConsent{}, err
	}
	return c.applyConsent(defaults.list(linked), stored), stored, nil
}

// storedConsent is everything stored that decides a user's preferences.
type storedConsent struct {
	chosen   consent.Choices
	contacts []contactSuppressions
	secret   store.Secret // of the suppression list
}

// loadConsent also runs the statements first, which share its first round trip.
func (c *Client) loadConsent(ctx context.Context, q store.Querier, ref uuid.UUID, first ...store.Stmt) (storedConsent, error) {
	var stored storedConsent
	var found store.People
	own := []store.Stmt{
		c.store.ChoicesStmt(&found, ref),
		c.suppressibleStmt(&stored.contacts, ref),
		c.store.SecretStmt(&stored.secret),
	}
	if err := c.store.QueryAll(ctx, q, slices.Concat(first, own)...); err != nil {
		return storedConsent{}, err
	}

	addresses := append(found.PastAddresses(), canonicalsOf(stored.contacts)...)
	entries, err := c.store.ReadSuppressionsWith(ctx, q, stored.secret, addresses)
	if err != nil {
		return storedConsent{}, err
	}

	found.AddPastOptOuts(entries)
	stored.chosen = choicesByRef(found)[ref]
	addEntries(stored.contacts, ref, entries)
	return stored, nil
}

func (c *Client) applyConsent(defaults []Preference, stored storedConsent) []Preference {
	list := slices.Clone(defaults)
	for i := range list {
		pref := &list[i]
		pref.Enabled = pref.Essential || stored.chosen.Allows(pref.Category, string(pref.Channel), pref.Enabled)
		pref.ChannelOff = !pref.Essential && !stored.chosen.Allows("", string(pref.Channel), true)
		pref.CategoryOff = !pref.Essential && stored.chosen.Find(pref.Category, consent.AllChannels).State == consent.Off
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

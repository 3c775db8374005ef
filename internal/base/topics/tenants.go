package topics

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A tenant's endpoint has a filter, which is a list of topics and patterns. Each pattern selects either notifyq's events or the
// application's, never both:
//
//	notification.*   notifyq's, because it matches one of their topics
//	invoice.*        the application's
//	@notifyq         all of notifyq's
//	@application     all of the application's
//
// An endpoint that subscribed to everything of notifyq's therefore gets nothing new when the application starts to send events.
// The SQL function try_send_webhook applies the same rules.
//
// A caller's * or empty filter means every offered topic; see Offer.Expand. In the database, both mean @notifyq; see Stored.

// ForTenants lists the topics that notifyq sends to tenants' endpoints. A new one would take the patterns that match it from the
// application.
func ForTenants() []string {
	return []string{
		Sent.Name, Failed.Name, DeadLettered.Name,
		notifyqtype.TopicDelivered,
		notifyqtype.TopicBounced,
		notifyqtype.TopicComplained,
		notifyqtype.TopicDropped,
		notifyqtype.TopicRequestFinished,
		notifyqtype.TopicSuppressionAdded,
		notifyqtype.TopicSuppressionRemoved,
		notifyqtype.TopicWebhookTest,
	}
}

const maxOffered = 1000

var webhookTopic = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9_.:/-]{0,254}$`)

// An Offer lists the topics to which tenants can subscribe. These are the application's, and Own for notifyq's. An empty Offer has
// only notifyq's. Its errors state a rule, and follow the name of the field.
type Offer []string

// Check returns the position and the error of the first invalid topic.
func (o Offer) Check() (int, error) {
	for i, name := range o {
		switch {
		case i == maxOffered:
			return i, fmt.Errorf("must not follow %d other topics", maxOffered)
		case name == Own:
			continue
		case !webhookTopic().MatchString(name):
			return i, errors.New("must have 1 to 255 letters, digits, '_', '.', ':', '/' and '-', and start with a letter or digit")
		case slices.Contains(ForTenants(), name) || strings.HasPrefix(name, "notifyq."):
			return i, errors.New("must not be a topic reserved by notifyq")
		}
	}
	return 0, nil
}

// HasOwn reports whether tenants can subscribe to notifyq's events.
func (o Offer) HasOwn() bool { return len(o) == 0 || slices.Contains(o, Own) }

// Application returns the application's topics.
func (o Offer) Application() []string {
	return slices.DeleteFunc(slices.Clone(o), func(name string) bool { return name == Own })
}

// Names returns every topic to which tenants can subscribe.
func (o Offer) Names() []string {
	if !o.HasOwn() {
		return o.Application()
	}
	return append(o.Application(), ForTenants()...)
}

// CheckPattern refuses a pattern that would silently select nothing, or select events that are not offered.
func (o Offer) CheckPattern(pattern string) error {
	selectsOwn := matchesAny(pattern, ForTenants())
	selectsApplication := matchesAny(pattern, o.Application())

	switch {
	case (selectsOwn || pattern == Own) && o.HasOwn():
		return nil
	case pattern == Application && len(o.Application()) > 0:
		return nil
	case pattern == "*":
		return errors.New("must be " + Application + " to select all topics")
	case selectsOwn && selectsApplication:
		return errors.New("must have a longer prefix or name a topic, because it also matches reserved topics")
	case selectsApplication:
		return nil
	}
	return errors.New("must match one of " + listNames(o.Names()))
}

// Expand replaces a caller's * or empty filter with Own, and with Application if the application offers topics. It also keeps
// an Application that the endpoint's current filter has, so that * never selects less.
func (o Offer) Expand(filter, current []string) []string {
	if len(filter) > 0 && !slices.Contains(filter, "*") {
		return filter
	}

	expanded := Loaded(filter)
	hasApplication := len(o.Application()) > 0 || slices.Contains(current, Application)
	if hasApplication && !slices.Contains(expanded, Application) {
		expanded = append(expanded, Application)
	}
	return expanded
}

// Stored returns a filter as the database has it, where * stands for Own.
func Stored(filter []string) []string { return replace(filter, Own, "*") }

// Loaded reverses Stored. An empty filter also means Own.
func Loaded(stored []string) []string {
	if len(stored) == 0 {
		return []string{Own}
	}
	return replace(stored, "*", Own)
}

func replace(filter []string, from, to string) []string {
	replaced := slices.Clone(filter)
	for i := range replaced {
		if replaced[i] == from {
			replaced[i] = to
		}
	}
	return replaced
}

// Missed returns the application's topics that an expanded filter seems to select, but does not. For example, request.*
// misses request.approved, because it matches request.finished.
func (o Offer) Missed(filter []string) []string {
	if slices.Contains(filter, Application) {
		return nil
	}

	var missed []string
	for _, name := range o.Application() {
		matches := func(pattern string) bool { return matchesAny(pattern, []string{name}) }
		selects := func(pattern string) bool { return matches(pattern) && !matchesAny(pattern, ForTenants()) }

		if slices.ContainsFunc(filter, matches) && !slices.ContainsFunc(filter, selects) {
			missed = append(missed, name)
		}
	}
	return missed
}

// TakesOwn reports whether a loaded filter selects any of the given topics of notifyq.
func TakesOwn(filter, own []string) bool {
	if slices.Contains(filter, Own) {
		return len(own) > 0
	}
	return slices.ContainsFunc(filter, func(pattern string) bool { return matchesAny(pattern, own) })
}

func matchesAny(pattern string, names []string) bool {
	prefix, wildcard := strings.CutSuffix(pattern, "*")
	return slices.ContainsFunc(names, func(name string) bool {
		return name == pattern || (wildcard && strings.HasPrefix(name, prefix))
	})
}

// listNames keeps an error message short.
func listNames(names []string) string {
	const most = 50
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}

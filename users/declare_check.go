package users

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/operate/policies"
)

// setupTerms names the fields of a Setup.
var setupTerms = core.Terms{
	URL:           "Config.URL",
	Templates:     "Config.Templates",
	NoticeField:   "Notice.Template",
	ExpireAfter:   "Policy.ExpireAfter",
	NotInChannels: "in neither Worker.Providers nor Remote",
}

// declarationCheck finds the declarations that cannot work. It needs no database.
type declarationCheck struct {
	core.Deployment
	channels []notifyq.Channel // those that some process serves
}

// errors returns the mistakes in a declaration. It may repeat one.
func (c declarationCheck) errors(name string, declaration Declaration) []error {
	if declaration.Via == nil {
		return c.policyOnlyErrors(name, declaration)
	}

	errs := categoryErrors(name, new(declaration.category()))

	var used []notifyq.Channel
	for i, via := range declaration.Via {
		if via.Channel == Inbox {
			used = append(used, Inbox)
			continue
		}

		errs = append(errs, c.checkVia(fmt.Sprintf("Via[%d].", i), via, declaration.Policy))
		used = slices.Concat(used, coveredChannels(via.Channel, c.channels), coveredChannels(via.Fallback, c.channels))
	}

	errs = append(errs, c.policyErrors(declaration.Policy)...)
	errs = append(errs, c.fileErrors(name, declaration.Templates, used)...)
	return withoutNil(errs)
}

// policyOnlyErrors also refuses the fields that only a category's notices would use.
func (c declarationCheck) policyOnlyErrors(name string, declaration Declaration) []error {
	errs := []error{checkCategoryName("Name", name)}
	if declaration.Title != "" || declaration.Description != "" || len(declaration.Templates) > 0 {
		errs = append(errs, invalid("Via", "is required with title, description or templates"))
	}
	if declaration.Priority != 0 || declaration.Sensitive {
		errs = append(errs, invalid("Via", "is required with priority or sensitive, because they apply only to notices"))
	}

	return withoutNil(append(errs, c.policyErrors(declaration.Policy)...))
}

// checkCase compares a declaration's name with the earlier ones. Unsubscribes ignore the case, so they could not tell them apart.
func checkCase(name string, earlier []string) error {
	if slices.ContainsFunc(earlier, func(other string) bool { return strings.EqualFold(other, name) }) {
		return invalid("Name", "must differ from other entries in more than case")
	}
	return nil
}

func withoutNil(errs []error) []error {
	return slices.DeleteFunc(errs, func(err error) bool { return err == nil })
}

// checkVia compares an entry with the channels and with its policy, which may be nil.
func (c declarationCheck) checkVia(field string, via Via, p *notifyq.Policy) error {
	err := cmp.Or(c.checkServed(field+"Channel", via.Channel), c.checkServed(field+"Fallback", via.Fallback))
	if err != nil {
		return err
	}

	switch {
	case p == nil:
		return nil
	case p.ExpireAfter > 0 && via.Digest >= p.ExpireAfter:
		return invalid(field+"Digest", "must be shorter than "+c.Terms.ExpireAfter+", or its items expire before they are sent")
	case p.Essential && via.offersTiming():
		return invalid("Policy.Essential", "cannot be combined with OfferDigestAt or OfferQuietHours, because essential messages never wait")
	}
	return nil
}

// policyErrors has a nil for each check that passes.
func (c declarationCheck) policyErrors(p *notifyq.Policy) []error {
	if p == nil {
		const rule = "is required; set Essential if users must not opt out, Unsubscribe to add a link, or neither in an empty policy"
		return []error{invalid("Policy", rule)}
	}

	var errs []error
	if p.Unsubscribe && !c.HasURL {
		errs = append(errs, invalid("Policy.Unsubscribe", "requires "+c.Terms.URL+", to which the links lead"))
	}

	errs = append(errs, checkRules(p, 0))

	// The check of a whole policy stops at its first mistake, so each entry is also checked alone.
	for i, limit := range p.Limits {
		alone := notifyq.Policy{Limits: p.Limits[i : i+1]}
		field := fmt.Sprintf("Policy.Limits[%d].Channel", i)
		errs = append(errs, checkRules(&alone, i), c.checkServed(field, limit.Channel))
	}
	for i, quiet := range p.QuietHours {
		alone := notifyq.Policy{QuietHours: p.QuietHours[i : i+1], TimeZone: "UTC"}
		field := fmt.Sprintf("Policy.QuietHours[%d].Channel", i)
		errs = append(errs, checkRules(&alone, i), c.checkServed(field, quiet.Channel))
	}

	return errs
}

// checkRules returns the first mistake in p. Its first entry has the given index in the declaration.
func checkRules(p *notifyq.Policy, index int) error {
	_, err := policies.RulesOf(p)
	broken, ok := errors.AsType[*notifyq.InvalidError](err)
	if !ok {
		return err
	}

	field := strings.Replace(broken.Field, "[0]", fmt.Sprintf("[%d]", index), 1)
	return invalid("Policy."+field, broken.Rule)
}

// fileErrors requires each template to have a file for each channel.
func (c declarationCheck) fileErrors(category string, names []string, channels []notifyq.Channel) []error {
	switch {
	case c.Templates == nil && len(names) > 0:
		return []error{invalid("Templates", "requires "+c.Terms.Templates)}
	case c.Templates == nil:
		return nil
	}

	advice := ""
	if len(names) == 0 {
		names = []string{category}
		advice = "; if the category's notices set " + c.Terms.NoticeField + ", list those names here"
	}

	var errs []error
	files := c.Templates.Files()
	for _, name := range names {
		for _, channel := range channels {
			own := core.Stem(string(channel))
			found := slices.ContainsFunc(files[name], func(stem string) bool {
				return covers(notifyq.Channel(stem), notifyq.Channel(own))
			})
			if found {
				continue
			}

			hint := core.PrefixHint(files, name)
			rule := fmt.Sprintf("needs the file %s/%s.tmpl for the channel %s%s%s", name, own, channel, hint, advice)
			errs = append(errs, invalid("Templates", rule))
		}
	}
	return errs
}

func (c declarationCheck) checkServed(field string, general notifyq.Channel) error {
	return checkServed(field, general, c.channels, c.Terms)
}

// checkServed requires general to be empty, or to cover one of channels.
func checkServed(field string, general notifyq.Channel, channels []notifyq.Channel, terms core.Terms) error {
	if general == "" || len(coveredChannels(general, channels)) > 0 {
		return nil
	}

	rule := fmt.Sprintf("names the channel %q, which is %s", general, terms.NotInChannels)
	if meant := closestChannel(general, channels); meant != "" {
		rule += fmt.Sprintf("; did you mean %q?", meant)
	}

	return invalid(field, rule)
}

package console

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/server/form"
)

// This file reads an endpoint's settings from its forms.

// webhookFields returns the parsed form. It joins the portal's checkboxes, so that Events is one list, as in the console.
func (req *request) webhookFields() formData {
	fields := newFormData(req.r.PostForm)
	if !req.isPortal() {
		return fields
	}

	ticked := portalTopics(strings.Join(fields.Values["Events"], ","))
	if was := form.Was("Events"); fields.Has(was) {
		shown := portalTopics(fields.Get(was))
		fields.Set(was, strings.Join(shown, ", "))
		if sameTopics(ticked, shown) {
			fields.Set("Events", fields.Get(was))
			return fields
		}
	}

	if slices.Contains(ticked, topics.Application) { // the page hides the boxes that it covers, but they are submitted
		covered := req.base.WebhookTopics.Application()
		ticked = slices.DeleteFunc(ticked, func(topic string) bool { return slices.Contains(covered, topic) })
	}
	if len(ticked) == 0 {
		fields.Errors["Events"] = "Select at least one."
	}

	fields.Set("Events", strings.Join(ticked, ", "))
	return fields
}

// newSettings returns the settings of a new endpoint, and records the form's errors.
func (req *request) newSettings(f formData) notifyq.WebhookSettings {
	settings := notifyq.WebhookSettings{URL: f.text("URL"), Events: splitTopics(f.Get("Events")), Headers: f.parseHeaders()}
	if !req.isPortal() { // the application decides these for its customers
		settings.Secret = f.Get("Secret")
		settings.Body = notifyq.WebhookBody(f.Get("Body"))
	}
	return settings
}

// changedSettings returns the settings that the person has edited, and records the form's errors.
func (f formData) changedSettings() notifyq.WebhookSettings {
	settings := notifyq.WebhookSettings{Headers: f.parseHeaders()}
	if f.Has("RemoveHeaders") && settings.Headers == nil {
		settings.Headers = map[string]string{}
	}
	if form.Changed(f.Values, "Events") {
		settings.Events = splitTopics(f.Get("Events"))
	}
	if form.Changed(f.Values, "URL") {
		settings.URL = f.text("URL")
		if settings.URL == "" {
			f.Errors["URL"] = "is required."
		}
	}
	return settings
}

// parseHeaders reads lines such as "Authorization: Bearer abc". It returns nil if there are none.
func (f formData) parseHeaders() map[string]string {
	text := f.text("Headers")
	if text == "" {
		return nil
	}

	headers := map[string]string{}
	seen := map[string]bool{}
	for i, line := range strings.Split(text, "\n") {
		if strings.TrimSpace(line) == "" {
			continue
		}

		name, value, ok := strings.Cut(line, ":")
		name = strings.TrimSpace(name)
		switch {
		case !ok || name == "":
			f.Errors["Headers"] = fmt.Sprintf("must have a name, a colon and a value in line %d.", i+1)
			return nil
		case seen[http.CanonicalHeaderKey(name)]:
			f.Errors["Headers"] = fmt.Sprintf("must not repeat a name, as line %d does.", i+1)
			return nil
		}

		seen[http.CanonicalHeaderKey(name)] = true
		headers[name] = strings.TrimSpace(value)
	}
	return headers
}

// recordWebhookError attaches a validation error to its field, and returns any other error.
func (req *request) recordWebhookError(f formData, err error) error {
	if errors.Is(err, notifyq.ErrEndpointExists) {
		f.Errors["Name"] = "is already in use."
		return nil
	}

	invalid, ok := errors.AsType[*notifyq.InvalidError](err)
	if !ok {
		return err
	}

	field, _, _ := strings.Cut(invalid.Field, "[")
	switch {
	case field == "Tenant" && req.isPortal(): // its name is valid, so only its limit remains
		return errTooManyEndpoints
	case !slices.Contains([]string{"Tenant", "Name", "URL", "Events", "Headers", "Secret", "Body"}, field):
		return err
	}

	f.Errors[field] = invalid.Rule + "."
	return nil
}

// splitTopics never returns nil, which would leave a filter unchanged.
func splitTopics(text string) []string {
	return append([]string{}, strings.Fields(strings.ReplaceAll(text, ",", " "))...)
}

// portalTopics reverses topicPicker.FormValue.
func portalTopics(text string) []string {
	filter := splitTopics(text)
	if len(filter) == 0 {
		return filter
	}
	return topics.Loaded(filter)
}

func sameTopics(a, b []string) bool {
	set := func(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
	return slices.Equal(set(a), set(b))
}

// topicPicker is the template data for the portal's choice of topics.
type topicPicker struct {
	offer    topics.Offer
	isPortal bool

	Groups []topicBox // such as all of the application's events
	Single []topicBox
}

type topicBox struct {
	Value   string
	Checked bool
	Covered bool // by topics.Application
}

func (req *request) newTopicPicker(f formData) topicPicker {
	p := topicPicker{offer: req.base.WebhookTopics, isPortal: req.isPortal()}
	if !p.isPortal {
		return p
	}

	selected := splitTopics(f.Get("Events"))
	application := p.offer.Application()
	var groups []string
	if len(application) > 0 {
		groups = append(groups, topics.Application)
	}
	if p.offer.HasOwn() {
		groups = append(groups, topics.Own)
	}
	for _, group := range groups {
		p.Groups = append(p.Groups, topicBox{Value: group, Checked: slices.Contains(selected, group)})
	}

	// The selected ones come first. They include patterns, and topics that are no longer offered.
	offered := slices.DeleteFunc(p.offer.Names(), func(name string) bool {
		return name == notifyq.TopicWebhookTest || slices.Contains(selected, name)
	})
	for i, name := range slices.Concat(selected, offered) {
		if !slices.Contains(groups, name) {
			p.Single = append(p.Single, topicBox{Value: name, Checked: i < len(selected), Covered: slices.Contains(application, name)})
		}
	}
	return p
}

// FormValue returns a list of topics as a form carries it. The portal never names notifyq, so its forms have * for @notifyq.
func (p topicPicker) FormValue(list string) string {
	if !p.isPortal {
		return list
	}
	return strings.Join(topics.Stored(splitTopics(list)), ", ")
}

// Label returns the text for a topic or a pattern.
func (p topicPicker) Label(pattern string) string {
	switch {
	case pattern == topics.Own:
		return "All notification events"
	case pattern == topics.Application && p.offer.HasOwn():
		return "All application events"
	case pattern == topics.Application:
		return "All events"
	}
	return pattern
}

// Describe returns the text for an endpoint's filter.
func (p topicPicker) Describe(filter []string) string {
	var labels []string
	for _, pattern := range filter {
		labels = append(labels, p.Label(pattern))
	}
	return strings.Join(labels, ", ")
}

package users

import (
	"context"
	_ "embed"
	"html/template"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/server/httpserver"
)

//go:embed page.html
var pageSource string

var pageTemplate = sync.OnceValue(func() *template.Template { return template.Must(template.New("").Parse(pageSource)) })

// view is the content of the preference page.
type view struct {
	status      int
	Title, Text string
	Action      string // the button for the link's category: "unsubscribe", "undo" or none
	Groups      []viewGroup
	Nonce       string
}

type viewGroup struct {
	Title string
	Boxes []viewBox
}

type viewBox struct {
	Value, Label, Note string
	On, Fixed, Blocked bool
}

// page changes nothing on GET, because mail filters open links.
func (h *handler) page(w http.ResponseWriter, r *http.Request) {
	if err := h.servePage(w, r); err != nil {
		errorView(h.problem(r.Context(), err).Status).write(w)
	}
}

func (v view) write(w http.ResponseWriter) {
	v.Nonce = optout.WritePageHeader(w, v.status)
	_ = pageTemplate().Execute(w, v) // fails only if the client has disconnected
}

// size estimates the memory that v holds while it is written.
func (v view) size() (size int) {
	const boxBytes, groupBytes = 256, 512
	for _, group := range v.Groups {
		size += groupBytes + boxBytes*len(group.Boxes)
	}
	return size
}

func (h *handler) servePage(w http.ResponseWriter, r *http.Request) error {
	cr, ok := parseCredential(kindLink, strings.TrimRight(r.PathValue("link"), ".,;:!)]> ")) // links in plain text pick up punctuation
	if !ok {
		return notifyq.ErrNotFound
	}
	s, err := h.authenticate(r.Context(), h.links, cr)
	if err != nil {
		return err
	}
	defer s.memory.Release()
	var body []byte
	if r.Method == http.MethodPost {
		if body, err = httpserver.ReadBody(w, r, maxBodyBytes, s.memory); err != nil {
			return err
		}
	}
	var v view
	err = s.run(r.Context(), h.links, requestTimeout, func(ctx context.Context) (err error) {
		if v, err = s.submit(ctx, cr.subject(), pageForm(r, body)); err != nil {
			return err
		}
		return s.keep(r, v.size())
	})
	if err == nil {
		v.write(w)
	}
	return err
}

// pageForm returns nil unless the request is a POST.
func pageForm(r *http.Request, body []byte) url.Values {
	switch {
	case r.Method != http.MethodPost:
		return nil
	case len(body) == 0 && r.PostForm != nil: // middleware has consumed the form
		return r.PostForm
	}
	form, _ := url.ParseQuery(string(body)) // it refuses more than 10,000 fields before it allocates them
	return form
}

// submit applies a form, which is nil for a GET request, and returns the resulting page.
func (s session) submit(ctx context.Context, linked subject, form url.Values) (view, error) {
	list, err := s.c.preferences(ctx, s.id, linked)
	if err != nil {
		return view{}, err
	}
	var changes []Preference
	action, status := form.Get("action"), http.StatusOK
	switch p := findPreference(list, linked); {
	case form == nil:
	case action == "save":
		changes = formChanges(form)
	case p == nil:
		return view{}, invalid("action", "must be save")
	case p.Essential:
		status = http.StatusConflict
	default: // mail clients encode the one-click body in several ways, so every other body unsubscribes
		changes = []Preference{{Category: p.Category, Channel: p.Channel, Enabled: action == "undo"}}
	}
	if len(changes) > 0 {
		if list, err = s.c.setPreferences(ctx, s.id, linked, changes); err != nil {
			return view{}, err
		}
	}
	v := headline(findPreference(list, linked), action)
	if action == "save" {
		v = savedHeadline(list, changes)
	}
	v.status, v.Groups = status, viewGroups(list)
	return v, nil
}

// formChanges returns only the boxes that the user changed, so that a stale page does not reverse a later opt-out.
func formChanges(form url.Values) (changes []Preference) {
	differences := func(these, those []string, enabled bool) {
		unchanged := map[string]bool{}
		for _, value := range those {
			unchanged[value] = true
		}
		for _, value := range these {
			if name, channel, _ := strings.Cut(value, " "); !unchanged[value] {
				changes = append(changes, Preference{Category: name, Channel: notifyq.Channel(channel), Enabled: enabled})
			}
		}
	}
	differences(form["on"], form["was"], true)
	differences(form["was"], form["on"], false)
	return changes
}

// headline describes the link's own preference, which is nil for a link to the whole page.
func headline(p *Preference, action string) view {
	if p == nil {
		return view{Title: "Notification preferences"}
	}
	what := p.Title + " (" + channelLabel(p.Channel) + ")"
	switch {
	case p.Essential:
		return view{Title: "These notifications are required", Text: what + " cannot be turned off."}
	case p.Blocked != "" && (action == "undo" || p.Blocked == notifyq.SuppressionUnsubscribe):
		return view{Title: "These notifications are blocked", Text: what + ": " + blockedNote(p.Blocked)}
	case !p.Enabled:
		return view{Title: "You are unsubscribed", Text: "You will no longer receive " + what + ".", Action: "undo"}
	case action == "undo":
		return view{Title: "You are subscribed again", Text: "You will receive " + what + ".", Action: "unsubscribe"}
	}
	return view{Title: "Unsubscribe from " + what + "?", Text: "You can undo this afterwards.", Action: "unsubscribe"}
}

func savedHeadline(list, changes []Preference) view {
	v := view{Title: "Your preferences are saved"}
	for _, change := range changes {
		if p := findPreference(list, change.subject()); change.Enabled && p != nil && p.Blocked != "" {
			v.Text = "Some notifications that you turned on are still blocked. The reasons are below."
		}
	}
	return v
}

func viewGroups(list []Preference) (groups []viewGroup) {
	for i, p := range list {
		if i == 0 || list[i-1].Category != p.Category {
			groups = append(groups, viewGroup{Title: p.Title})
		}
		box := viewBox{Value: p.Category + " " + string(p.Channel), Label: channelLabel(p.Channel), On: p.Enabled, Fixed: p.Essential}
		switch {
		case p.Blocked != "":
			box.Note, box.Blocked = blockedNote(p.Blocked), true
		case p.Essential:
			box.Note = "Always on."
		case p.FallbackFor != "":
			box.Note = "Used only if " + channelLabel(p.FallbackFor) + " is on and does not reach you."
		}
		last := &groups[len(groups)-1]
		last.Boxes = append(last.Boxes, box)
	}
	return groups
}

// channelLabel turns EMAIL into "Email".
func channelLabel(channel notifyq.Channel) string {
	if channel == notifyq.ChannelSMS {
		return "Text message"
	}
	if channel == Inbox { // "Inbox" would suggest email
		return "In the app"
	}
	words := strings.NewReplacer("_", " ", "-", " ", ".", " ").Replace(string(channel))
	return strings.ToUpper(words[:1]) + strings.ToLower(words[1:])
}

func blockedNote(reason notifyq.SuppressionReason) string {
	switch reason {
	case notifyq.SuppressionStop:
		return "Blocked because you replied STOP or blocked the sender."
	case notifyq.SuppressionComplaint:
		return "Blocked because a message was reported as spam. Contact us to change this."
	case notifyq.SuppressionBounce, notifyq.SuppressionInvalid:
		return "Blocked because earlier messages could not be delivered. Check your contact details."
	case notifyq.SuppressionUnsubscribe:
		return "Blocked because you unsubscribed from more than this. Contact us to change this."
	default:
		return "Blocked by the sender. Contact us to change this."
	}
}

func errorView(status int) view {
	switch {
	case status == http.StatusUnauthorized:
		return view{status: http.StatusNotFound, Title: "This link is not valid", Text: "Check that you copied the whole link, or use the link in another message."}
	case status >= http.StatusInternalServerError, status == http.StatusTooManyRequests:
		return view{status: status, Title: "We could not complete your request", Text: "Please reload this page in a few minutes."}
	}
	return view{status: status, Title: "We could not read your request", Text: "Nothing was changed. Please open the link again."}
}

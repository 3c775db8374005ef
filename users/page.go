package users

import (
	"cmp"
	"context"
	_ "embed"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/linkpage"
	"github.com/notifyq/notifyq/internal/store"
)

//go:embed page.html
var pageSource string

var pageTemplate = sync.OnceValue(func() *template.Template { return linkpage.Parse(pageSource) })

// view is the content of the preference page.
type view struct {
	status  int
	Sender  linkpage.Sender
	Title   string
	Text    string
	Action  string // the button for the link's category: "unsubscribe", "undo" or none
	Groups  []viewGroup
	Columns []string
	Timing  *viewTiming
	Words   locale.Page
	Nonce   string
}

// page changes nothing on GET, because mail filters open links.
func (h *handler) page(w http.ResponseWriter, r *http.Request) {
	words := h.pageWords(r, "") // a forged link must not reveal the user's language

	link := strings.TrimRight(r.PathValue("link"), ".,;:!)]> ") // links in plain text pick up punctuation
	cred, ok := parseCredential(kindLink, link)
	if !ok {
		h.failPage(w, r, words, notifyq.ErrNotFound)
		return
	}

	sess, err := h.authenticate(r.Context(), h.linkSlots, cred)
	if err != nil {
		h.failPage(w, r, words, err)
		return
	}

	words = h.pageWords(r, sess.locale)
	if err := h.servePage(w, r, sess, cred.subject(), words); err != nil {
		h.failPage(w, r, words, err)
	}
}

func (h *handler) failPage(w http.ResponseWriter, r *http.Request, words locale.Page, err error) {
	status := h.problemFor(r.Context(), err).Status
	errorView(words, status).write(w, words)
}

func (h *handler) catalogue() (catalogue *locale.Catalogue, defaultLocale string) {
	if set := h.client.cfg.Templates; set != nil {
		return locale.Of(set)
	}
	return nil, ""
}

func (h *handler) pageWords(r *http.Request, stored string) locale.Page {
	catalogue, defaultLocale := h.catalogue()
	return catalogue.Page(stored, r.Header.Get("Accept-Language"), defaultLocale)
}

func (v view) write(w http.ResponseWriter, words locale.Page) {
	v.Words = words
	v.Nonce = linkpage.WriteHeader(w, v.status, v.Sender)
	_ = pageTemplate().Execute(w, v) // fails only if the client has disconnected
}

// size estimates the memory that v holds while it is written.
func (v view) size() int {
	const (
		boxBytes   = 256
		groupBytes = 512
	)

	size := 0
	for _, group := range v.Groups {
		size += groupBytes + len(group.Text) + boxBytes*len(group.Boxes)
	}
	return size
}

func (h *handler) servePage(w http.ResponseWriter, r *http.Request, sess session, linked subject, words locale.Page) error {
	defer sess.memory.Release()

	var body []byte
	var err error
	if r.Method == http.MethodPost {
		body, err = httpserver.ReadBody(w, r, maxBodyBytes, sess.memory)
		if err != nil {
			return err
		}
	}

	var v view
	var form url.Values
	err = sess.run(r.Context(), h.linkSlots, requestTimeout, func(ctx context.Context) (err error) {
		form = pageForm(r, body)
		v, err = sess.submit(ctx, linked, form, words)
		if err != nil {
			return err
		}
		return sess.chargeResponse(r, v.size())
	})
	if err != nil {
		return err
	}

	senders := linkpage.Senders{Name: h.client.cfg.SenderName, Templates: h.client.setFor("", sess.id)}
	v.Sender = senders.For(r.Context(), sess.tenant, form)

	v.write(w, words)
	return nil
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
func (s session) submit(ctx context.Context, linked subject, form url.Values, words locale.Page) (view, error) {
	list, err := s.client.preferences(ctx, s.id, linked)
	if err != nil {
		return view{}, err
	}

	var v view
	switch {
	case form == nil:
		v = headline(words, findPreference(list, linked), "")
	case form.Get("action") == "save":
		v, list, err = s.submitAll(ctx, linked, list, form, words)
	default:
		v, list, err = s.submitLinked(ctx, linked, list, form.Get("action"), words)
	}
	if err != nil {
		return view{}, err
	}

	offered, err := s.client.offeredTimingOf(ctx, s.id)
	if err != nil {
		return view{}, err
	}

	v.status = cmp.Or(v.status, http.StatusOK)
	v.Groups = viewGroups(words, list, &offered)
	v.Columns = assignColumns(v.Groups)
	v.Timing = timingView(words, list, &offered)
	return v, nil
}

// submitAll saves the whole form. It returns the page's headline, and the preferences that replace list.
func (s session) submitAll(
	ctx context.Context,
	linked subject,
	list []Preference,
	form url.Values,
	words locale.Page,
) (view, []Preference, error) {
	changes := formChanges(form)
	timing := formTiming(form)
	if len(changes) == 0 && timing.isEmpty() {
		return savedHeadline(words, list, nil), list, nil
	}

	if timing.QuietHours != nil {
		if _, err := timing.QuietHours.parse(); err != nil {
			unsaved := view{
				status: http.StatusBadRequest,
				Title:  words.Text("page.unsaved.title"),
				Text:   words.Text("quiet.invalid"),
			}
			return unsaved, list, nil
		}
	}

	saved, err := s.save(ctx, fromPage, linked, changes, timing)
	if err != nil {
		return view{}, nil, err
	}

	return savedHeadline(words, saved, changes), saved, nil
}

// submitLinked is like submitAll, but changes only the link's own preference.
func (s session) submitLinked(
	ctx context.Context,
	linked subject,
	list []Preference,
	action string,
	words locale.Page,
) (view, []Preference, error) {
	pref := findPreference(list, linked)
	if pref == nil {
		return view{}, nil, invalid("action", "must be save")
	}
	if pref.Essential {
		v := headline(words, pref, action)
		v.status = http.StatusConflict
		return v, list, nil
	}

	// Mail clients encode the one-click body in several ways, so everything except an undo unsubscribes.
	change := Preference{Category: pref.Category, Channel: pref.Channel, Enabled: action == "undo"}
	saved, err := s.save(ctx, fromLink, linked, []Preference{change}, Timing{})
	if err != nil {
		return view{}, nil, err
	}

	return headline(words, findPreference(saved, linked), action), saved, nil
}

// save stores nothing if the form is invalid. It commits the preferences first, so that an opt-out takes effect even while the
// application has an open change of the same timing.
func (s session) save(ctx context.Context, source string, linked subject, changes []Preference, timing Timing) ([]Preference, error) {
	if timing.isEmpty() {
		return s.client.setPreferences(ctx, s.id, source, linked, changes)
	}

	offered, err := s.client.offeredTimingOf(ctx, s.id)
	if err != nil {
		return nil, err
	}
	if _, err := offered.check(timing); err != nil {
		return nil, err
	}

	if len(changes) > 0 {
		if _, err := s.client.setPreferences(ctx, s.id, source, linked, changes); err != nil {
			return nil, err
		}
	}

	err = s.client.atomically(ctx, "set timing", func(q store.Querier) error {
		_, err := s.client.changeTiming(ctx, q, s.id, timing)
		return err
	})
	if err != nil {
		return nil, err
	}

	return s.client.preferences(ctx, s.id, linked)
}

// formTiming is like formChanges for the timing.
func formTiming(form url.Values) Timing {
	var change Timing
	for _, value := range difference(form["frequency"], form["wasFrequency"]) {
		name, rest, _ := strings.Cut(value, " ")
		channel, frequency, _ := strings.Cut(rest, " ")
		change.Frequencies = append(change.Frequencies, FrequencyChoice{
			Category:  name,
			Channel:   notifyq.Channel(channel),
			Frequency: Frequency(frequency),
		})
	}

	entered := QuietHours{From: form.Get("from"), Until: form.Get("until")}
	shown := QuietHours{From: form.Get("wasFrom"), Until: form.Get("wasUntil")}
	edited := entered != shown
	on := form.Has("quiet")
	wasOn := form.Has("wasQuiet")

	switch {
	case wasOn && !on:
		change.QuietHours = &QuietHours{}
	case edited || (on && !wasOn): // whoever enters times wants them, even without ticking the box
		entered.From = cmp.Or(entered.From, "missing") // two empty times must not look like a removal
		change.QuietHours = &entered
	}
	return change
}

// formChanges returns only the boxes that the user changed, so that a stale page does not reverse a later opt-out.
func formChanges(form url.Values) []Preference {
	var changes []Preference
	for _, value := range difference(form["on"], form["was"]) {
		changes = append(changes, boxChange(value, true))
	}
	for _, value := range difference(form["was"], form["on"]) {
		changes = append(changes, boxChange(value, false))
	}
	return changes
}

// boxChange parses a checkbox's value, such as "mention EMAIL".
func boxChange(value string, enabled bool) Preference {
	name, channel, _ := strings.Cut(value, " ")
	return Preference{Category: name, Channel: notifyq.Channel(channel), Enabled: enabled}
}

// difference returns the values that are not in others, in their order.
func difference(values, others []string) []string {
	excluded := map[string]bool{}
	for _, value := range others {
		excluded[value] = true
	}

	return slices.DeleteFunc(slices.Clone(values), func(value string) bool { return excluded[value] })
}

// headline describes the link's own preference, which is nil for a link to the whole page.
func headline(words locale.Page, pref *Preference, action string) view {
	if pref == nil {
		return view{Title: words.Text("page.preferences.title")}
	}

	what := preferenceName(words, pref)
	switch {
	case pref.Essential:
		return view{Title: words.Text("page.required.title"), Text: words.Text("page.required.text", "name", what)}
	case pref.Blocked != "" && (action == "undo" || pref.Blocked == notifyq.SuppressionUnsubscribe):
		return view{
			Title: words.Text("page.blocked.title"),
			Text:  words.Text("page.blocked.text", "name", what, "reason", blockedNote(words, pref.Blocked)),
		}
	case !pref.Enabled:
		return view{
			Title:  words.Text("page.unsubscribed.title"),
			Text:   words.Text("page.unsubscribed.text", "name", what),
			Action: "undo",
		}
	case action == "undo":
		return view{
			Title:  words.Text("page.subscribed.title"),
			Text:   words.Text("page.subscribed.text", "name", what),
			Action: "unsubscribe",
		}
	}

	return view{
		Title:  words.Text("page.confirm.title", "name", what),
		Text:   words.Text("page.confirm.text"),
		Action: "unsubscribe",
	}
}

func savedHeadline(words locale.Page, list, changes []Preference) view {
	v := view{Title: words.Text("page.saved.title")}
	for _, change := range changes {
		if pref := findPreference(list, change.subject()); change.Enabled && pref != nil && pref.Blocked != "" {
			v.Text = words.Text("page.saved.blocked")
		}
	}
	return v
}

func errorView(words locale.Page, status int) view {
	switch {
	case status == http.StatusUnauthorized:
		return view{
			status: http.StatusNotFound,
			Title:  words.Text("error.link.title"),
			Text:   words.Text("error.link.text"),
		}
	case status == http.StatusGone:
		return view{status: status, Title: words.Text("error.link.title"), Text: words.Text("error.link.text")}
	case status >= http.StatusInternalServerError, status == http.StatusTooManyRequests:
		return view{status: status, Title: words.Text("error.server.title"), Text: words.Text("error.server.text")}
	}

	return view{status: status, Title: words.Text("error.request.title"), Text: words.Text("error.request.unchanged")}
}

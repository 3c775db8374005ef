package users

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/baseurl"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const (
	requestTimeout = 5 * time.Second
	markTimeout    = 30 * time.Second // marking all items may change very many rows
	maxBodyBytes   = 1 << 20          // fits maxPreferences, as JSON or as a form
	maxOrigins     = 100
)

// checkHandler validates and normalizes URL and Origins.
func (cfg *Config) checkHandler() (err error) {
	if cfg.URL != "" {
		cfg.URL, err = baseurl.Parse(cfg.URL)
		if err != nil {
			return invalid("URL", err.Error())
		}
	}

	cfg.Origins = slices.Clone(cfg.Origins)
	if len(cfg.Origins) > maxOrigins {
		return tooMany("Origins", maxOrigins)
	}

	for i, origin := range cfg.Origins {
		u, err := url.Parse(origin)
		valid := err == nil && u.Host != "" && origin == u.Scheme+"://"+strings.ToLower(u.Host) && !strings.Contains(origin, "*")
		// Browsers omit a default port, so such an entry would never match.
		if origin != "*" && (!valid || len(origin) > baseurl.MaxBytes || u.Scheme+u.Port() == "https443" || u.Scheme+u.Port() == "http80") {
			return invalid(fmt.Sprintf("Origins[%d]", i), `must be "*" or a lower-case origin without a path or default port, such as "https://app.example.com"`)
		}
	}
	return nil
}

// Handler serves users' browsers and apps. Mount it at /me/, or below a prefix with [http.StripPrefix]:
//
//	GET       /me/inbox.js     the web component <notifyq-inbox>
//	GET       /me/inbox/view   the component's texts
//	GET       /me/inbox        a page of the inbox
//	POST      /me/inbox/mark   mark items
//	GET       /me/stream       the inbox's counts, as server-sent events
//	GET,PATCH /me/preferences
//	GET,PATCH /me/timing
//	GET,POST  /me/page/{link}  the preference page and one-click unsubscribe (RFC 8058)
//
// The script is public. The page's link is its only credential, and the other routes take a [Client.Token] as a bearer token.
// Do not put the handler behind authentication or CSRF protection. It serves all tenants, unless c came from
// [Client.ForTenant].
//
// A stream ends when its token expires, its user is erased, or [http.Server.Shutdown] is called. A process allows 10,000
// streams, and 20 for each user.
//
// The bodies of requests and responses hold at most 32 MiB, and those of one user 8 MiB. A user who needs more gets 429. In
// package users/api, they count against the API's MaxMemoryBytes instead.
//
// A process reads the counts of its open streams in one query a second. A stream stays open during a database outage. It is
// exempt from the server's WriteTimeout, but ends if a write blocks for 10 seconds. Its event "inbox" has the members unread,
// unseen and newestId.
func (c *Client) Handler() http.Handler {
	mux := http.NewServeMux()
	for pattern, serve := range c.routes() {
		mux.Handle(pattern, serve)
	}
	return httpserver.Routes(mux)
}

// routes returns new handlers by their patterns.
func (c *Client) routes() map[string]http.HandlerFunc {
	base := *c
	base.tx = nil
	base.sqlTx = nil

	// Part of the pool stays free for the application, even when every client reconnects or link scanners follow a large mailing.
	size := int64(c.pool.Config().MaxConns)
	h := &handler{
		c:      &base,
		tokens: semaphore.NewWeighted(max(size/2, 1)),
		links:  semaphore.NewWeighted(max(size/4, 1)),
		memory: quota.New(httpserver.OwnMemoryBytes),
	}

	routes := map[string]http.HandlerFunc{
		"GET /me/inbox.js":      serveComponent,
		"GET /me/inbox/view":    h.withToken(h.componentView),
		"GET /me/inbox":         h.withToken(h.inbox),
		"POST /me/inbox/mark":   h.withToken(h.mark),
		"GET /me/preferences":   h.withToken(h.preferences),
		"PATCH /me/preferences": h.withToken(h.setPreferences),
		"GET /me/timing":        h.withToken(h.timing),
		"PATCH /me/timing":      h.withToken(h.setTiming),
		"GET /me/page/{link}":   h.page,
		"POST /me/page/{link}":  h.page,
		"GET /me/stream": func(w http.ResponseWriter, r *http.Request) {
			c.streams.shutdown(r) // a shutdown may begin during authentication
			h.withToken(h.stream)(w, r)
		},
	}

	for _, path := range []string{"/me/inbox", "/me/inbox/mark", "/me/inbox/view", "/me/stream", "/me/preferences", "/me/timing"} {
		routes["OPTIONS "+path] = h.preflight
	}
	return routes
}

type handler struct {
	c             *Client
	tokens, links *semaphore.Weighted // limit the database connections of each kind of request
	memory        *quota.Total        // unless the API serves the request
}

// session is the user of an authenticated request.
type session struct {
	signer
	c      *Client // for the user's tenant
	expiry time.Time
	memory *quota.Part // for the request's body and its response
}

// refusal is an error with its HTTP response. Its code is one of package httpapi's.
type refusal struct {
	status int
	code   string
	detail string
}

func (r *refusal) Error() string { return r.detail }

var (
	errUnauthorized = &refusal{http.StatusUnauthorized, "unauthorized", "The token is missing, invalid or expired."}
	errOverloaded   = &refusal{http.StatusServiceUnavailable, "overloaded", "The server has no free capacity. Try again."}
	errOverShare    = &refusal{http.StatusTooManyRequests, "too_many_requests", "The user has too many requests in progress. Try again."}
)

// limited runs do with a timeout, and with one of the connections that limit allows.
func limited(ctx context.Context, limit *semaphore.Weighted, timeout time.Duration, do func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if limit.Acquire(ctx, 1) != nil {
		return errOverloaded
	}
	defer limit.Release(1)

	return do(ctx)
}

// run is limited for an authenticated request. Bodies are decoded in do, so that the limit also bounds their decoded forms.
func (s session) run(ctx context.Context, limit *semaphore.Weighted, timeout time.Duration, do func(ctx context.Context) error) error {
	return limited(ctx, limit, timeout, func(ctx context.Context) error {
		if err := s.memory.Take(0); err != nil { // unread responses have exceeded the user's share during the wait
			return err
		}
		return do(ctx)
	})
}

// keep charges a response until it is sent. The response to a change is never refused, because the change has been made.
func (s session) keep(r *http.Request, size int) error {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return s.memory.Take(int64(size))
	}
	s.memory.Add(int64(size))
	return nil
}

// authenticate returns a session whose memory the caller must release.
func (h *handler) authenticate(ctx context.Context, limit *semaphore.Weighted, cr credential) (s session, err error) {
	err = limited(ctx, limit, requestTimeout, func(ctx context.Context) (err error) {
		s.signer, err = h.c.verify(ctx, cr)
		return err
	})
	s.c, s.memory = h.c.ForTenant(s.tenant), httpserver.Memory(ctx, h.memory).Part(httpserver.EndUsers, s.tenant, s.id)
	return s, err
}

func (h *handler) withToken(serve func(http.ResponseWriter, *http.Request, session) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		h.allowOrigin(w, r)
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")

		cr, ok := parseCredential(kindToken, token)
		if !ok || !strings.EqualFold(scheme, "Bearer") || !time.Now().Before(cr.expiry()) {
			h.fail(w, r, errUnauthorized)
			return
		}

		s, err := h.authenticate(r.Context(), h.tokens, cr)
		defer s.memory.Release()

		s.expiry = cr.expiry()
		if err == nil {
			err = serve(w, r, s)
		}
		if err != nil {
			h.fail(w, r, err)
		}
	}
}

// allowOrigin needs no protection against CSRF, because browsers do not add tokens by themselves.
func (h *handler) allowOrigin(w http.ResponseWriter, r *http.Request) bool {
	w.Header().Add("Vary", "Origin")
	origin := r.Header.Get("Origin")
	if origin == "" || (!slices.Contains(h.c.cfg.Origins, origin) && !slices.Contains(h.c.cfg.Origins, "*")) {
		return false
	}

	w.Header().Set("Access-Control-Allow-Origin", origin)
	w.Header().Set("Access-Control-Expose-Headers", "Retry-After")
	return true
}

func (h *handler) preflight(w http.ResponseWriter, r *http.Request) {
	if !h.allowOrigin(w, r) {
		h.fail(w, r, &refusal{http.StatusForbidden, "cross_origin", "The request's origin is not one of the configured origins."})
		return
	}

	w.Header().Set("Access-Control-Allow-Methods", "GET, POST, PATCH")

	// HTTP clients and tracers add their own headers. The wildcard covers all but Authorization.
	w.Header().Set("Access-Control-Allow-Headers", "Authorization, Content-Type, Last-Event-ID, *")
	w.Header().Set("Access-Control-Max-Age", "7200")
	w.WriteHeader(http.StatusNoContent)
}

func (h *handler) fail(w http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() != nil {
		w.WriteHeader(httpserver.StatusClientGone)
		return
	}

	p := h.problem(r.Context(), err)
	switch p.Status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "5")
	}

	httpserver.WriteProblem(w, r, p)
}

// problem returns the response for err, and logs err if it is the server's fault.
func (h *handler) problem(ctx context.Context, err error) httpserver.Problem {
	switch {
	case errors.Is(err, notifyq.ErrNotFound): // the user was erased
		err = errUnauthorized
	case errors.Is(err, quota.ErrShare):
		err = errOverShare
	case errors.Is(err, quota.ErrFull):
		err = errOverloaded
	}

	if body, ok := errors.AsType[*httpserver.BodyError](err); ok {
		return httpserver.Problem{Status: body.Status, Code: body.Code, Detail: body.Detail}
	}
	if known, ok := errors.AsType[*refusal](err); ok {
		return httpserver.Problem{Status: known.status, Code: known.code, Detail: known.detail}
	}

	if broken, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		rules := []httpserver.FieldError{{Field: jsonName(broken.Field), Rule: broken.Rule}}
		return httpserver.Problem{
			Status: http.StatusBadRequest,
			Code:   "invalid_request",
			Detail: "The request is invalid.",
			Errors: rules,
		}
	}

	if ctx.Err() == nil {
		h.c.core.Log.ErrorContext(ctx, "users.request_failed", "error", err)
	}

	code := store.Code(err)
	if errors.Is(err, notifyq.ErrSchema) || store.IsReadOnly(err) || (code != "" && store.IsTransientState(code)) || (code == "" && !store.IsMismatch(err)) {
		return httpserver.Problem{
			Status: http.StatusServiceUnavailable,
			Code:   "database_unavailable",
			Detail: "The database is unavailable. Try again.",
		}
	}

	return httpserver.Problem{
		Status: http.StatusInternalServerError,
		Code:   httpserver.CodeInternal,
		Detail: "An internal error occurred.",
	}
}

// jsonName turns a field such as Preferences[0].Channel into its name in a request.
func jsonName(field string) string {
	parts := strings.Split(strings.Replace(field, "IDs", "ids", 1), ".")
	for i, part := range parts {
		parts[i] = strings.ToLower(part[:1]) + part[1:]
	}
	return strings.Join(parts, ".")
}

// member is a member of a JSON object, and the rule that its value breaks if it cannot be decoded.
type member struct {
	name string
	into any
	rule string
	most int // elements, if it is an array
}

// readJSON reads a request body for decodeBody.
func (s session) readJSON(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if mediaType != "application/json" || !strings.EqualFold(cmp.Or(r.Header.Get("Content-Encoding"), "identity"), "identity") {
		return nil, &refusal{http.StatusUnsupportedMediaType, "unsupported_media_type", "The request body must be uncompressed JSON, sent with Content-Type: application/json."}
	}
	return httpserver.ReadBody(w, r, maxBodyBytes, s.memory)
}

// decodeBody decodes a request body that has only the given members.
func decodeBody(body []byte, members ...member) error {
	body = bytes.TrimPrefix(body, []byte("\ufeff")) // Windows editors add a byte order mark
	if broken, ok := errors.AsType[*strictjson.Error](strictjson.Check(body, strictjson.Limits{})); ok {
		return &refusal{http.StatusBadRequest, "invalid_json", fmt.Sprintf("The request body %s (at byte %d).", broken.Rule, broken.Offset)}
	}
	return decodeObject("", body, members)
}

// decodeObject's errors never repeat the input. prefix is the object's path and a dot, or empty for the body.
func decodeObject(prefix string, object []byte, members []member) error {
	field := cmp.Or(strings.TrimSuffix(prefix, "."), "body")
	if bytes.TrimSpace(object)[0] != '{' {
		return invalid(field, "must be an object")
	}

	for name, value := range strictjson.Members(object) {
		i := slices.IndexFunc(members, func(m member) bool { return m.name == name })
		if i < 0 {
			var names []string
			for _, m := range members {
				names = append(names, m.name)
			}
			return invalid(field, "must have only these members: "+strings.Join(names, ", "))
		}

		switch m := members[i]; {
		case m.into == nil:
		case m.most > 0 && strictjson.LongerThan(value, m.most):
			return tooMany(prefix+m.name, m.most)
		case json.Unmarshal(value, m.into) != nil:
			return invalid(prefix+m.name, m.rule)
		}
	}

	return nil
}

// respond writes the result of a database call as JSON.
func respond[T any](h *handler, w http.ResponseWriter, r *http.Request, s session, timeout time.Duration, call func(context.Context) (T, error)) error {
	var response bytes.Buffer
	err := s.run(r.Context(), h.tokens, timeout, func(ctx context.Context) error {
		result, err := call(ctx)
		if err != nil {
			return err
		}
		_ = json.NewEncoder(&response).Encode(result) // the results have only strings, numbers, times and valid JSON
		return s.keep(r, response.Cap())
	})
	if err == nil {
		w.Header().Set("Content-Type", "application/json")
		_, _ = response.WriteTo(w) // fails only if the client has disconnected
	}

	return err
}

func inboxParams(rawQuery string) (p InboxParams, err error) {
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return p, invalid("query", "must be a valid query string")
	}

	for name, values := range query {
		switch value := values[0]; {
		case !slices.Contains([]string{"cursor", "limit", "unread", "archived", "key", "group", "category"}, name):
			return p, invalid("query", "must have only these parameters: cursor, limit, unread, archived, key, group, category")
		case len(values) > 1:
			return p, invalid(name, "must not be repeated")
		case name == "limit":
			p.Limit, err = strconv.Atoi(value)
			if err != nil || p.Limit == 0 {
				return p, invalid(name, "must be between 1 and 100")
			}
		case name == "unread" || name == "archived":
			if value != "true" && value != "false" {
				return p, invalid(name, "must be true or false")
			}
		case name != "cursor" && value == "":
			return p, invalid(name, "must not be empty")
		}
	}

	p.Cursor = query.Get("cursor")
	p.Unread = query.Get("unread") == "true"
	p.Archived = query.Get("archived") == "true"
	p.Key = query.Get("key")
	p.Group = query.Get("group")
	p.Category = query.Get("category")
	return p, nil
}

// checkHidden refuses to select by what users may not see, because the result would confirm a guess.
func (h *handler) checkHidden(key, group string) error {
	const rule = "must be omitted, because the server hides keys and groups; see Config.ShowKeys or USERS_SHOW_KEYS"
	switch {
	case h.c.cfg.ShowKeys:
	case key != "":
		return invalid("key", rule)
	case group != "":
		return invalid("group", rule)
	}
	return nil
}

func (h *handler) inbox(w http.ResponseWriter, r *http.Request, s session) error {
	p, err := inboxParams(r.URL.RawQuery)
	if err := cmp.Or(err, h.checkHidden(p.Key, p.Group)); err != nil {
		return err
	}

	return respond(h, w, r, s, requestTimeout, func(ctx context.Context) (InboxPage, error) {
		page, err := s.c.Inbox(ctx, s.id, p)
		if !h.c.cfg.ShowKeys {
			for i := range page.Items {
				page.Items[i].Key, page.Items[i].Group = "", ""
			}
		}
		return page, err
	})
}

func (h *handler) mark(w http.ResponseWriter, r *http.Request, s session) error {
	body, err := s.readJSON(w, r)
	if err != nil {
		return err
	}

	type marked struct {
		Changed int `json:"changed"`
	}

	return respond(h, w, r, s, markTimeout, func(ctx context.Context) (m marked, err error) {
		var state State
		var selection Selection
		err = decodeBody(body, member{name: "state", into: &state, rule: "must be a string"},
			member{name: "ids", into: &selection.IDs, rule: "must be an array of item IDs", most: maxMarkedIDs},
			member{name: "upTo", into: &selection.UpTo, rule: "must be a string"},
			member{name: "key", into: &selection.Key, rule: "must be a string"},
			member{name: "group", into: &selection.Group, rule: "must be a string"},
			member{name: "category", into: &selection.Category, rule: "must be a string"})

		err = cmp.Or(err, h.checkHidden(selection.Key, selection.Group))
		if err == nil {
			m.Changed, err = s.c.Mark(ctx, s.id, state, selection)
		}
		return m, err
	})
}

type preferenceList struct {
	Preferences []Preference `json:"preferences"`
}

func (h *handler) preferences(w http.ResponseWriter, r *http.Request, s session) error {
	return respond(h, w, r, s, requestTimeout, func(ctx context.Context) (preferenceList, error) {
		list, err := s.c.Preferences(ctx, s.id)
		return preferenceList{list}, err
	})
}

func (h *handler) setPreferences(w http.ResponseWriter, r *http.Request, s session) error {
	body, err := s.readJSON(w, r)
	if err != nil {
		return err
	}

	return respond(h, w, r, s, requestTimeout, func(ctx context.Context) (preferenceList, error) {
		changes, err := decodeChanges(body)
		if err != nil {
			return preferenceList{}, err
		}
		list, err := s.c.setPreferences(ctx, s.id, fromToken, subject{}, changes)
		return preferenceList{list}, err
	})
}

func decodeChanges(body []byte) ([]Preference, error) {
	var objects []json.RawMessage
	if err := decodeBody(body, member{name: "preferences", into: &objects, rule: "must be an array", most: maxPreferences}); err != nil {
		return nil, err
	}

	changes := make([]Preference, len(objects))
	for i, object := range objects {
		var enabled *bool
		prefix := fmt.Sprintf("preferences[%d].", i)
		err := decodeObject(prefix, object, []member{
			{name: "category", into: &changes[i].Category, rule: "must be a string"},
			{name: "channel", into: &changes[i].Channel, rule: "must be a string"},
			{name: "enabled", into: &enabled, rule: "must be true or false"},
			// A client may send back an entry of the response.
			{name: "title"},
			{name: "description"},
			{name: "essential"},
			{name: "fallbackFor"},
			{name: "blocked"},
			{name: "channelOff", into: &changes[i].ChannelOff, rule: "must be true or false"},
			{name: "categoryOff", into: &changes[i].CategoryOff, rule: "must be true or false"},
		})
		if err != nil || enabled == nil {
			return nil, cmp.Or(err, invalid(prefix+"enabled", "is required"))
		}

		changes[i].Enabled = *enabled
	}

	return changes, nil
}

func (h *handler) timing(w http.ResponseWriter, r *http.Request, s session) error {
	return respond(h, w, r, s, requestTimeout, func(ctx context.Context) (Timing, error) { return s.c.Timing(ctx, s.id) })
}

func (h *handler) setTiming(w http.ResponseWriter, r *http.Request, s session) error {
	body, err := s.readJSON(w, r)
	if err != nil {
		return err
	}

	return respond(h, w, r, s, requestTimeout, func(ctx context.Context) (Timing, error) {
		change, err := decodeTiming(body)
		if err != nil {
			return Timing{}, err
		}
		return s.c.SetTiming(ctx, s.id, change)
	})
}

func decodeTiming(body []byte) (change Timing, err error) {
	var objects []json.RawMessage
	var quiet *json.RawMessage
	err = decodeBody(body, member{name: "frequencies", into: &objects, rule: "must be an array", most: maxFrequencies},
		member{name: "quietHours", into: &quiet, rule: "must be an object"})
	change.Frequencies = make([]FrequencyChoice, len(objects))

	for i := 0; i < len(objects) && err == nil; i++ {
		ch := &change.Frequencies[i]
		err = decodeObject(fmt.Sprintf("frequencies[%d].", i), objects[i], []member{
			{name: "category", into: &ch.Category, rule: "must be a string"},
			{name: "channel", into: &ch.Channel, rule: "must be a string"},
			{name: "frequency", into: &ch.Frequency, rule: "must be a string"},
			{name: "digestAt"},
		})
	}
	if err != nil {
		return change, err
	}
	if quiet == nil {
		return change, nil
	}

	change.QuietHours = &QuietHours{}
	return change, decodeObject("quietHours.", *quiet, []member{
		{name: "from", into: &change.QuietHours.From, rule: "must be a string"},
		{name: "until", into: &change.QuietHours.Until, rule: "must be a string"},
	})
}

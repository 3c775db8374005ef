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
	"github.com/notifyq/notifyq/internal/server/errormap"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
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
func (cfg *Config) checkHandler() error {
	if cfg.URL != "" {
		normalized, err := baseurl.Parse(cfg.URL)
		if err != nil {
			return invalid("URL", err.Error())
		}
		cfg.URL = normalized
	}

	cfg.Origins = slices.Clone(cfg.Origins)
	if len(cfg.Origins) > maxOrigins {
		return tooMany("Origins", maxOrigins)
	}

	const rule = `must be "*" or a lower-case origin without a path or default port, such as "https://app.example.com"`
	for i, origin := range cfg.Origins {
		if origin != "*" && !isOrigin(origin) {
			return invalid(fmt.Sprintf("Origins[%d]", i), rule)
		}
	}
	return nil
}

// isOrigin reports whether a browser could send text as its Origin header.
func isOrigin(text string) bool {
	if len(text) > baseurl.MaxBytes || strings.Contains(text, "*") {
		return false
	}

	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	if u.Host == "" || text != u.Scheme+"://"+strings.ToLower(u.Host) {
		return false
	}

	// Browsers omit a default port, so such an entry would never match.
	schemeAndPort := u.Scheme + u.Port()
	return schemeAndPort != "https443" && schemeAndPort != "http80"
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
		client:     &base,
		tokenSlots: semaphore.NewWeighted(max(size/2, 1)),
		linkSlots:  semaphore.NewWeighted(max(size/4, 1)),
		memory:     quota.New(httpserver.OwnMemoryBytes),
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
			c.streams.shutdownSignal(r) // a shutdown may begin during authentication
			h.withToken(h.stream)(w, r)
		},
	}

	// A link that was cut off or has gained a slash gets a page too.
	routes["GET /me/page/{link...}"] = h.page
	routes["POST /me/page/{link...}"] = h.page

	for _, path := range []string{"/me/inbox", "/me/inbox/mark", "/me/inbox/view", "/me/stream", "/me/preferences", "/me/timing"} {
		routes["OPTIONS "+path] = h.preflight
	}
	return routes
}

type handler struct {
	client     *Client
	tokenSlots *semaphore.Weighted // limits the database connections of requests with a token
	linkSlots  *semaphore.Weighted // limits those of requests with a link
	memory     *quota.Total        // unless the API serves the request
}

// session is the user of an authenticated request.
type session struct {
	signer
	client *Client // for the user's tenant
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
	errUnauthorized = &refusal{
		status: http.StatusUnauthorized,
		code:   "unauthorized",
		detail: "The token is missing, invalid or expired.",
	}
	errMoved = &refusal{
		status: http.StatusGone,
		code:   "tenant_moved",
		detail: "The tenant has moved to another database.",
	}
	errOverloaded = &refusal{
		status: http.StatusServiceUnavailable,
		code:   "overloaded",
		detail: "The server has no free capacity. Try again.",
	}
	errOverShare = &refusal{
		status: http.StatusTooManyRequests,
		code:   "too_many_requests",
		detail: "The user has too many requests in progress. Try again.",
	}
	errCrossOrigin = &refusal{
		status: http.StatusForbidden,
		code:   "cross_origin",
		detail: "The request's origin is not one of the configured origins.",
	}
	errNotJSON = &refusal{
		status: http.StatusUnsupportedMediaType,
		code:   "unsupported_media_type",
		detail: "The request body must be uncompressed JSON, sent with Content-Type: application/json.",
	}
)

// withConnectionSlot runs do with a timeout, and with one of the connections that limit allows.
func withConnectionSlot(ctx context.Context, limit *semaphore.Weighted, timeout time.Duration, do func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if err := limit.Acquire(ctx, 1); err != nil {
		return errOverloaded
	}
	defer limit.Release(1)

	return do(ctx)
}

// run calls do through withConnectionSlot, if the user has memory left. Bodies are decoded in do, so that the limit
// also bounds their decoded forms.
func (s session) run(ctx context.Context, limit *semaphore.Weighted, timeout time.Duration, do func(ctx context.Context) error) error {
	return withConnectionSlot(ctx, limit, timeout, func(ctx context.Context) error {
		// The user's unread responses may have exceeded their share of memory while this request waited.
		if err := s.memory.Take(0); err != nil {
			return err
		}
		return do(ctx)
	})
}

// chargeResponse charges a response until it is sent. The response to a change is never refused, because the change has been made.
func (s session) chargeResponse(r *http.Request, size int) error {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return s.memory.Take(int64(size))
	}
	s.memory.Add(int64(size))
	return nil
}

// authenticate returns a session whose memory the caller must release.
func (h *handler) authenticate(ctx context.Context, limit *semaphore.Weighted, cred credential) (session, error) {
	var user signer
	err := withConnectionSlot(ctx, limit, requestTimeout, func(ctx context.Context) (err error) {
		user, err = h.client.verifyCredential(ctx, cred)
		return err
	})
	if err != nil {
		return session{}, err
	}

	return session{
		signer: user,
		client: h.client.ForTenant(user.tenant),
		memory: httpserver.Memory(ctx, h.memory).Part(httpserver.EndUsers, user.tenant, user.id),
	}, nil
}

func (h *handler) withToken(serve func(http.ResponseWriter, *http.Request, session) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		h.allowOrigin(w, r)
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Content-Type-Options", "nosniff")

		scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		cred, ok := parseCredential(kindToken, token)
		if !ok || !strings.EqualFold(scheme, "Bearer") || !time.Now().Before(cred.expiry()) {
			h.writeError(w, r, errUnauthorized)
			return
		}

		sess, err := h.authenticate(r.Context(), h.tokenSlots, cred)
		if err != nil {
			h.writeError(w, r, err)
			return
		}
		defer sess.memory.Release()

		sess.expiry = cred.expiry()
		if err := serve(w, r, sess); err != nil {
			h.writeError(w, r, err)
		}
	}
}

// allowOrigin needs no protection against CSRF, because browsers do not add tokens by themselves.
func (h *handler) allowOrigin(w http.ResponseWriter, r *http.Request) bool {
	w.Header().Add("Vary", "Origin")
	origin := r.Header.Get("Origin")
	allowed := slices.Contains(h.client.cfg.Origins, origin) || slices.Contains(h.client.cfg.Origins, "*")
	if origin == "" || !allowed {
		return false
	}

	w.Header().Set("Access-Control-Allow-Origin", origin)
	w.Header().Set("Access-Control-Expose-Headers", "Retry-After, "+optOutHeader)
	return true
}

func (h *handler) preflight(w http.ResponseWriter, r *http.Request) {
	if !h.allowOrigin(w, r) {
		h.writeError(w, r, errCrossOrigin)
		return
	}

	w.Header().Set("Access-Control-Allow-Methods", "GET, POST, PATCH")

	// HTTP clients and tracers add their own headers. The wildcard covers all but Authorization.
	w.Header().Set("Access-Control-Allow-Headers", "Authorization, Content-Type, Last-Event-ID, *")
	w.Header().Set("Access-Control-Max-Age", "7200")
	w.WriteHeader(http.StatusNoContent)
}

func (h *handler) writeError(w http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() != nil {
		w.WriteHeader(httpserver.StatusClientGone)
		return
	}

	p := h.problemFor(r.Context(), err)
	switch p.Status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", "Bearer")
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "5")
	}

	httpserver.WriteProblem(w, r, p)
}

// problemFor returns the response for err, and logs err if it is the server's fault.
func (h *handler) problemFor(ctx context.Context, err error) httpserver.Problem {
	switch {
	case errors.Is(err, notifyq.ErrNotFound): // the user was erased
		err = errUnauthorized
	case errors.Is(err, notifyq.ErrTenantMoved):
		err = errMoved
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

	m := errormap.Of(err)
	if m.IsServerFault() && ctx.Err() == nil {
		h.client.log.ErrorContext(ctx, "users.request_failed", "error", err)
	}

	p := httpserver.Problem{Status: m.Status, Code: m.Code, Detail: m.Detail}
	if invalidErr, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		p.Errors = []httpserver.FieldError{{Field: jsonName(invalidErr.Field), Rule: invalidErr.Rule}}
	}
	return p
}

// jsonName turns a field such as Preferences[0].Channel into its name in a request.
func jsonName(field string) string {
	parts := strings.Split(strings.Replace(field, "IDs", "ids", 1), ".")
	for i, part := range parts {
		parts[i] = strings.ToLower(part[:1]) + part[1:]
	}
	return strings.Join(parts, ".")
}

// jsonMember is a member of a JSON object, and the rule that its value breaks if it cannot be decoded.
type jsonMember struct {
	name   string
	into   any
	rule   string
	maxLen int // elements, if it is an array
}

// readJSON reads a request body for decodeBody.
func (s session) readJSON(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	encoding := cmp.Or(r.Header.Get("Content-Encoding"), "identity")
	if mediaType != "application/json" || !strings.EqualFold(encoding, "identity") {
		return nil, errNotJSON
	}

	return httpserver.ReadBody(w, r, maxBodyBytes, s.memory)
}

// decodeBody decodes a request body that has only the given members.
func decodeBody(body []byte, members ...jsonMember) error {
	body = bytes.TrimPrefix(body, []byte("\ufeff")) // Windows editors add a byte order mark

	err := strictjson.Check(body, strictjson.Limits{})
	if broken, ok := errors.AsType[*strictjson.Error](err); ok {
		return &refusal{
			status: http.StatusBadRequest,
			code:   "invalid_json",
			detail: fmt.Sprintf("The request body %s (at byte %d).", broken.Rule, broken.Offset),
		}
	}

	return decodeObject("", body, members)
}

// decodeObject's errors never repeat the input. prefix is the object's path and a dot, or empty for the body.
func decodeObject(prefix string, object []byte, members []jsonMember) error {
	field := cmp.Or(strings.TrimSuffix(prefix, "."), "body")
	if bytes.TrimSpace(object)[0] != '{' {
		return invalid(field, "must be an object")
	}

	for name, value := range strictjson.Members(object) {
		i := slices.IndexFunc(members, func(m jsonMember) bool { return m.name == name })
		if i < 0 {
			var names []string
			for _, m := range members {
				names = append(names, m.name)
			}
			return invalid(field, "must have only these members: "+strings.Join(names, ", "))
		}

		m := members[i]
		if m.into == nil { // it is accepted and ignored
			continue
		}

		if m.maxLen > 0 && strictjson.LongerThan(value, m.maxLen) {
			return tooMany(prefix+m.name, m.maxLen)
		}
		if err := json.Unmarshal(value, m.into); err != nil {
			return invalid(prefix+m.name, m.rule)
		}
	}

	return nil
}

// respond writes the result of a database call as JSON.
func respond[T any](
	h *handler,
	w http.ResponseWriter,
	r *http.Request,
	sess session,
	timeout time.Duration,
	call func(context.Context) (T, error),
) error {
	var response bytes.Buffer
	err := sess.run(r.Context(), h.tokenSlots, timeout, func(ctx context.Context) error {
		result, err := call(ctx)
		if err != nil {
			return err
		}
		_ = json.NewEncoder(&response).Encode(result) // the results have only strings, numbers, times and valid JSON
		return sess.chargeResponse(r, response.Cap())
	})
	if err != nil {
		return err
	}

	w.Header().Set("Content-Type", "application/json")
	_, _ = response.WriteTo(w) // fails only if the client has disconnected
	return nil
}

func inboxParams(rawQuery string) (InboxParams, error) {
	query, err := url.ParseQuery(rawQuery)
	if err != nil {
		return InboxParams{}, invalid("query", "must be a valid query string")
	}

	for name, values := range query {
		if err := checkInboxParam(name, values); err != nil {
			return InboxParams{}, err
		}
	}

	limit, _ := strconv.Atoi(query.Get("limit")) // zero if it is absent
	return InboxParams{
		Unread:   query.Get("unread") == "true",
		Archived: query.Get("archived") == "true",
		Limit:    limit,
		Cursor:   query.Get("cursor"),
		Key:      query.Get("key"),
		Group:    query.Get("group"),
		Category: query.Get("category"),
	}, nil
}

func checkInboxParam(name string, values []string) error {
	known := []string{"cursor", "limit", "unread", "archived", "key", "group", "category"}
	if !slices.Contains(known, name) {
		return invalid("query", "must have only these parameters: "+strings.Join(known, ", "))
	}
	if len(values) > 1 {
		return invalid(name, "must not be repeated")
	}

	value := values[0]
	switch name {
	case "limit":
		const rule = "must be between 1 and 100"
		limit, err := strconv.Atoi(value)
		if err != nil {
			return invalid(name, rule)
		}
		if limit == 0 { // Inbox checks the range, but would use its default for zero
			return invalid(name, rule)
		}
	case "unread", "archived":
		if value != "true" && value != "false" {
			return invalid(name, "must be true or false")
		}
	case "key", "group", "category":
		if value == "" {
			return invalid(name, "must not be empty")
		}
	}

	return nil
}

// checkHidden refuses to select by what users may not see, because the result would confirm a guess.
func (h *handler) checkHidden(key, group string) error {
	if h.client.cfg.ShowKeys {
		return nil
	}

	const rule = "must be omitted, because the server hides keys and groups; see Config.ShowKeys or USERS_SHOW_KEYS"
	if key != "" {
		return invalid("key", rule)
	}
	if group != "" {
		return invalid("group", rule)
	}
	return nil
}

func (h *handler) inbox(w http.ResponseWriter, r *http.Request, sess session) error {
	p, err := inboxParams(r.URL.RawQuery)
	if err != nil {
		return err
	}
	if err := h.checkHidden(p.Key, p.Group); err != nil {
		return err
	}

	return respond(h, w, r, sess, requestTimeout, func(ctx context.Context) (InboxPage, error) {
		page, err := sess.inbox(ctx, p)
		if err != nil {
			return InboxPage{}, err
		}

		if !h.client.cfg.ShowKeys {
			for i := range page.Items {
				page.Items[i].Key = ""
				page.Items[i].Group = ""
			}
		}
		return page, nil
	})
}

func (h *handler) mark(w http.ResponseWriter, r *http.Request, sess session) error {
	body, err := sess.readJSON(w, r)
	if err != nil {
		return err
	}

	type marked struct {
		Changed int `json:"changed"`
	}

	return respond(h, w, r, sess, markTimeout, func(ctx context.Context) (marked, error) {
		var state State
		var selection Selection
		err := decodeBody(body,
			jsonMember{name: "state", into: &state, rule: "must be a string"},
			jsonMember{name: "ids", into: &selection.IDs, rule: "must be an array of item IDs", maxLen: maxMarkedIDs},
			jsonMember{name: "upTo", into: &selection.UpTo, rule: "must be a string"},
			jsonMember{name: "key", into: &selection.Key, rule: "must be a string"},
			jsonMember{name: "group", into: &selection.Group, rule: "must be a string"},
			jsonMember{name: "category", into: &selection.Category, rule: "must be a string"},
		)
		if err != nil {
			return marked{}, err
		}
		if err := h.checkHidden(selection.Key, selection.Group); err != nil {
			return marked{}, err
		}

		changed, err := sess.client.Mark(ctx, sess.id, state, selection)
		if err != nil {
			return marked{}, err
		}
		return marked{Changed: changed}, nil
	})
}

type preferenceList struct {
	Preferences []Preference `json:"preferences"`
}

func (h *handler) preferences(w http.ResponseWriter, r *http.Request, sess session) error {
	return respond(h, w, r, sess, requestTimeout, func(ctx context.Context) (preferenceList, error) {
		list, err := sess.client.Preferences(ctx, sess.id)
		if err != nil {
			return preferenceList{}, err
		}
		return preferenceList{Preferences: list}, nil
	})
}

func (h *handler) setPreferences(w http.ResponseWriter, r *http.Request, sess session) error {
	body, err := sess.readJSON(w, r)
	if err != nil {
		return err
	}

	return respond(h, w, r, sess, requestTimeout, func(ctx context.Context) (preferenceList, error) {
		changes, err := decodeChanges(body)
		if err != nil {
			return preferenceList{}, err
		}

		shown, err := shownOptOut(r)
		if err != nil {
			return preferenceList{}, err
		}

		list, latestOptOut, err := sess.client.setOwnPreferences(ctx, sess.id, changes, shown)
		if err != nil {
			return preferenceList{}, err
		}

		writeOptOut(w, latestOptOut)
		return preferenceList{Preferences: list}, nil
	})
}

// optOutHeader has the time of the user's latest opt-out, in Unix microseconds. The web component returns the latest one in
// wasHeader, so that an opt-in which a proxy has delayed cannot reverse a later opt-out.
const optOutHeader = "Notifyq-Opt-Out"

func writeOptOut(w http.ResponseWriter, at time.Time) {
	w.Header().Set(optOutHeader, strconv.FormatInt(at.UnixMicro(), 10))
}

// shownOptOut returns zero if the client does not know the time.
func shownOptOut(r *http.Request) (time.Time, error) {
	object, err := wasObject(r)
	if err != nil {
		return time.Time{}, err
	}
	if object == nil {
		return time.Time{}, nil
	}

	var micros int64
	err = decodeObject(wasHeader+".", *object, []jsonMember{{name: "optOut", into: &micros, rule: "must be an integer"}})
	if err != nil {
		return time.Time{}, err
	}
	if micros == 0 {
		return time.Time{}, nil
	}
	return time.UnixMicro(micros), nil
}

func decodeChanges(body []byte) ([]Preference, error) {
	var objects []json.RawMessage
	err := decodeBody(body, jsonMember{name: "preferences", into: &objects, rule: "must be an array", maxLen: maxPreferences})
	if err != nil {
		return nil, err
	}

	changes := make([]Preference, len(objects))
	for i, object := range objects {
		var enabled *bool
		prefix := fmt.Sprintf("preferences[%d].", i)
		err := decodeObject(prefix, object, []jsonMember{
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
		if err != nil {
			return nil, err
		}
		if enabled == nil {
			return nil, invalid(prefix+"enabled", "is required")
		}

		changes[i].Enabled = *enabled
	}

	return changes, nil
}

func (h *handler) timing(w http.ResponseWriter, r *http.Request, sess session) error {
	return respond(h, w, r, sess, requestTimeout, func(ctx context.Context) (Timing, error) { return sess.client.Timing(ctx, sess.id) })
}

func (h *handler) setTiming(w http.ResponseWriter, r *http.Request, sess session) error {
	body, err := sess.readJSON(w, r)
	if err != nil {
		return err
	}

	return respond(h, w, r, sess, requestTimeout, func(ctx context.Context) (Timing, error) {
		change, err := decodeTiming(body)
		if err != nil {
			return Timing{}, err
		}

		object, err := wasObject(r)
		if err != nil {
			return Timing{}, err
		}

		was, err := decodeQuietHours(wasHeader+".", object)
		if err != nil {
			return Timing{}, err
		}
		return sess.client.setTiming(ctx, sess.id, change, was)
	})
}

// wasHeader has what the web component showed, as JSON. Like /me/inbox/view, it is only for the component.
const wasHeader = "Notifyq-Was"

// wasObject returns nil if the request has no wasHeader.
func wasObject(r *http.Request) (*json.RawMessage, error) {
	object := json.RawMessage(r.Header.Get(wasHeader))
	if len(object) == 0 {
		return nil, nil
	}
	if strictjson.Check(object, strictjson.Limits{}) != nil {
		return nil, invalid(wasHeader, "must be a JSON object")
	}
	return &object, nil
}

func decodeTiming(body []byte) (Timing, error) {
	var objects []json.RawMessage
	var quiet *json.RawMessage
	err := decodeBody(body,
		jsonMember{name: "frequencies", into: &objects, rule: "must be an array", maxLen: maxFrequencies},
		jsonMember{name: "quietHours", into: &quiet, rule: "must be an object"},
	)
	if err != nil {
		return Timing{}, err
	}

	change := Timing{Frequencies: make([]FrequencyChoice, len(objects))}
	for i, object := range objects {
		ch := &change.Frequencies[i]
		err := decodeObject(fmt.Sprintf("frequencies[%d].", i), object, []jsonMember{
			{name: "category", into: &ch.Category, rule: "must be a string"},
			{name: "channel", into: &ch.Channel, rule: "must be a string"},
			{name: "frequency", into: &ch.Frequency, rule: "must be a string"},
			{name: "digestAt"},
		})
		if err != nil {
			return Timing{}, err
		}
	}

	change.QuietHours, err = decodeQuietHours("quietHours.", quiet)
	if err != nil {
		return Timing{}, err
	}

	return change, nil
}

func decodeQuietHours(prefix string, object *json.RawMessage) (*QuietHours, error) {
	if object == nil {
		return nil, nil
	}

	var quiet QuietHours
	err := decodeObject(prefix, *object, []jsonMember{
		{name: "from", into: &quiet.From, rule: "must be a string"},
		{name: "until", into: &quiet.Until, rule: "must be a string"},
	})
	if err != nil {
		return nil, err
	}

	return &quiet, nil
}

// Package portallink signs customers in to notifyq-api's portal. The application's backend asks for a link, and sends its
// customer there:
//
//	GET  /portal/open#TOKEN   a page whose script posts the token, which no log or Referer therefore has
//	POST /portal/session      records that the link was used, and sets the cookie
//	GET  /portal/session      checks that the browser has kept the cookie, and leads to the endpoints
//
// The link is opened from another site, so a browser would omit a Strict cookie after a redirect. The POST starts on our own
// page, which makes it and its redirects same-site.
//
// The token and the cookie each hold a grant, sealed with ENCRYPTION_KEYS. The console's secret would not do, because every dump
// has it. A copy of the database often has the same keys, so a grant also names the database and the portal's URL.
package portallink

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json/v2"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/server/auth"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	linkLifetime    = 5 * time.Minute
	sessionLifetime = time.Hour

	// MaxActorBytes leaves room in the audit log for the name of the API key.
	MaxActorBytes = 128
)

// The purposes keep a link from serving as a cookie, which would work more than once.
const (
	purposeLink    = "portal link "
	purposeSession = "portal session "
)

var errInvalidGrant = errors.New("the portal's link or session is invalid")

// grant lets somebody use a tenant's portal. Its times are the database's.
type grant struct {
	ID        uuid.UUID      `json:"i"` // a session keeps that of its link
	Tenant    string         `json:"t"`
	Actor     string         `json:"a"`
	Key       auth.Hash      `json:"k"` // of the API key that asked for the link
	IssuedAt  time.Time      `json:"s"`
	ExpiresAt time.Time      `json:"e"`
	Database  store.Identity `json:"d"`
}

// NewLink returns a link to a tenant's portal. The link and its session end with the API key. The audit log names the customer as
// "actor via keyName", so that a key cannot act under another's name.
func (h *Handler) NewLink(ctx context.Context, tenant, actor, keyName string, key auth.Hash) (link string, expiresAt time.Time, err error) {
	if err := cmp.Or(action.CheckLimitedTenant(tenant), action.CheckName("Actor", actor, MaxActorBytes)); err != nil {
		return "", time.Time{}, err
	}
	if tenant == "*" {
		return "", time.Time{}, action.Invalid("Tenant", "must name one tenant")
	}

	state, err := h.state(ctx, tenant)
	switch {
	case err != nil:
		return "", time.Time{}, err
	case state.Moved:
		return "", time.Time{}, notifyq.ErrTenantMoved
	case state.Purging:
		return "", time.Time{}, notifyq.ErrTenantPurging
	}

	g := grant{
		ID:        uuid.New(),
		Tenant:    tenant,
		Actor:     actor + " via " + keyName,
		Key:       key,
		IssuedAt:  state.Now,
		ExpiresAt: state.Now.Add(linkLifetime),
		Database:  state.Database,
	}
	return h.cfg.URL + "/open#" + h.seal(g, purposeLink), g.ExpiresAt, nil
}

func (h *Handler) state(ctx context.Context, tenant string) (store.PortalState, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout+h.client.Margins.Timeout)
	defer cancel()

	state, err := h.client.Store.PortalState(ctx, h.client.Pool, tenant)
	return state, action.DatabaseError("check portal access", err)
}

// check returns the database's time, or errInvalidGrant. After a purge, the tenant's name may belong to somebody else.
func (h *Handler) check(ctx context.Context, g grant) (time.Time, error) {
	if err := h.checkKey(ctx, g.Key); err != nil {
		return time.Time{}, err
	}

	state, err := h.state(ctx, g.Tenant)
	if err != nil {
		return time.Time{}, err
	}

	isClosed := state.Moved || state.Purging || state.PurgedAt.After(g.IssuedAt)
	if isClosed || state.Database != g.Database || !state.Now.Before(g.ExpiresAt) {
		return time.Time{}, errInvalidGrant
	}
	return state.Now, nil
}

// checkKey lets the operator end all sessions that a leaked key has made.
func (h *Handler) checkKey(ctx context.Context, hash auth.Hash) error {
	key, err := h.cfg.Keys.FindHash(ctx, hash)
	switch {
	case errors.Is(err, auth.ErrNoKeys): // the server requires none
		return nil
	case errors.Is(err, auth.ErrUnknownKey):
		return errInvalidGrant
	case err != nil:
		return err
	case !key.Allows(auth.ScopeWebhooks):
		return errInvalidGrant
	}
	return nil
}

// use turns a link into a session, once.
func (h *Handler) use(ctx context.Context, link grant) (grant, error) {
	now, err := h.check(ctx, link)
	if err != nil {
		return grant{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, storeTimeout+h.client.Margins.Timeout)
	defer cancel()

	first, err := h.cfg.Used.EndOnce(ctx, link.ID, link.ExpiresAt)
	if err != nil {
		return grant{}, action.DatabaseError("use portal link", err)
	}
	if !first {
		return grant{}, errInvalidGrant
	}

	session := link
	session.ExpiresAt = now.Add(sessionLifetime)
	return session, nil
}

func (h *Handler) seal(g grant, purpose string) string {
	text, _ := json.Marshal(g) // its texts are valid UTF-8
	return base64.RawURLEncoding.EncodeToString(h.client.WebhookKeys.Seal(text, purpose+h.cfg.URL))
}

// open reverses seal. It does not check whether the grant is still valid.
func (h *Handler) open(token, purpose string) (g grant, ok bool) {
	sealed, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil {
		return grant{}, false
	}

	text, _, err := h.client.WebhookKeys.Open(sealed, purpose+h.cfg.URL)
	if err != nil {
		return grant{}, false
	}

	err = json.Unmarshal(text, &g)
	return g, err == nil
}

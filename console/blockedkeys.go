package console

import (
	"context"
	"errors"
	"net/http"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

const blockedKeysURL = "receivers/blocked"

// blockedKey adds template methods to a blocked key.
type blockedKey struct{ notifyq.BlockedKey }

// blockedKeysPage is the template data for the list of blocked keys.
type blockedKeysPage struct {
	From string
	Next string
	Keys []blockedKey
}

func (s *site) serveBlockedKeys(req *request) error {
	params := notifyq.BlockedParams{Limit: parkedPerPage, Cursor: req.r.URL.Query().Get("from")}
	found, err := req.client.ListBlocked(req.ctx(), params)
	if err != nil {
		return err
	}

	page := blockedKeysPage{From: params.Cursor, Next: found.Next}
	for _, key := range found.Keys {
		page.Keys = append(page.Keys, blockedKey{key})
	}

	req.render(http.StatusOK, "blockedkeys", "Blocked keys", page)
	return nil
}

func (s *site) redriveBlockingEvent(req *request) error {
	if err := req.changeEvent(req.client.RedriveEvent); err != nil {
		return err
	}
	return req.done(blockedKeysURL, "Event redriven.")
}

func (s *site) discardBlockingEvent(req *request) error {
	err := req.changeEvent(req.client.DiscardEvent)
	if errors.Is(err, errNoEvent) {
		return req.unchanged(blockedKeysURL, "Nothing was discarded, because the event is already gone.")
	}
	if err != nil {
		return err
	}
	return req.done(blockedKeysURL, "Event discarded.")
}

// changeEvent applies an action to the event that the path names.
func (req *request) changeEvent(action func(context.Context, uuid.UUID, notifyq.Operation) error) error {
	op, err := req.operation()
	if err != nil {
		return err
	}

	id, err := uuid.Parse(req.r.PathValue("id"))
	if err != nil {
		return errNoEvent
	}

	return replaceNotFound(action(req.ctx(), id, op), errNoEvent)
}

// Why describes why the first event is parked, or returns "" if it is still retried.
func (k blockedKey) Why() string { return parkedEvent{notifyq.ParkedEvent{Reason: k.Reason}}.Why() }

// Capped reports whether Waiting is a lower bound.
func (k blockedKey) Capped() bool { return k.Waiting >= store.WaitingCap }

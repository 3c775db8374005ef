// Package demo provides the mock provider and webhook endpoint for demos. It is not for production use.
package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"mime"
	"net/http"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/quota"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/wire/signature"
)

const (
	// maxBodyBytes fits the largest event, 1 MiB.
	maxBodyBytes = 1<<20 + 4<<10
	// maxClockSkew is the allowed clock skew between sender and receiver.
	maxClockSkew = 5 * time.Minute
	// databaseTimeout is shorter than the senders' response timeout.
	databaseTimeout = 5 * time.Second
	retryAfter      = "5" // seconds, while the database is unavailable

	headerEventID = "X-Webhook-Event-Id"
)

// Receiver is an http.Handler for webhook requests. It verifies the signature, stores event IDs, and acknowledges a
// duplicate with a 2xx without processing it again. It does not store bodies.
type Receiver struct {
	pool   *pgxpool.Pool
	keys   []signature.Key
	logger *slog.Logger
	refuse func(w http.ResponseWriter, r *http.Request, status int, detail string)
	sql    receiverStatements

	// memory limits the size of the bodies in flight. A request that the API serves uses the API's limit instead.
	memory *quota.Total
}

// ReceiverConfig configures NewReceiver.
type ReceiverConfig struct {
	Schema string // schema of the receiver's table

	// Secrets are the sender's signing secrets; a request must match one. If empty, signatures are not checked.
	Secrets []string

	Logger *slog.Logger // nil disables logging

	// Refuse writes an error response in the host server's format. Nil uses RFC 9457.
	Refuse func(w http.ResponseWriter, r *http.Request, status int, detail string)
}

// ReceiverStats holds totals since the table was created.
type ReceiverStats struct {
	Events       int64 // ids
	Redeliveries int64 // duplicate requests
}

// NewReceiver returns a Receiver without querying the database. Call Setup before the first request.
func NewReceiver(pool *pgxpool.Pool, cfg ReceiverConfig) (*Receiver, error) {
	if !schema.ValidName(cfg.Schema) {
		return nil, &schema.Error{Problem: schema.NameInvalid, Schema: cfg.Schema}
	}

	r := &Receiver{
		pool:   pool,
		logger: cfg.Logger,
		refuse: cfg.Refuse,
		sql:    renderReceiver(cfg.Schema),
		memory: quota.New(httpserver.OwnMemoryBytes),
	}

	if r.refuse == nil {
		r.refuse = writeProblem
	}
	if r.logger == nil {
		r.logger = slog.New(slog.DiscardHandler)
	}

	if len(cfg.Secrets) > 0 {
		keys, err := signature.ParseSecrets(cfg.Secrets)
		if err != nil {
			return nil, fmt.Errorf("secrets %w", err)
		}
		r.keys = keys
	}
	return r, nil
}

// receiverStatements holds the SQL for one schema.
type receiverStatements struct{ lock, create, record, stats string }

func renderReceiver(name string) receiverStatements {
	table := schema.Quote(name) + ".demo_webhook_events"
	return receiverStatements{
		// Concurrent creators would conflict in the catalog, which IF NOT EXISTS does not prevent.
		lock: `select pg_advisory_xact_lock(hashtextextended('notifyq demo', 0))`,
		create: `create table if not exists ` + table + ` (
			event_id         uuid primary key,
			received_at      timestamptz not null default now(),
			last_received_at timestamptz not null default now(),
			redeliveries     bigint not null default 0
		)`,
		// A single statement, so that exactly one of two requests with the same ID is the first.
		record: `insert into ` + table + ` as e (event_id) values ($1)
			on conflict (event_id) do update set redeliveries = e.redeliveries + 1, last_received_at = excluded.last_received_at
			returning redeliveries`,
		stats: `select count(*), coalesce(sum(redeliveries), 0)::bigint from ` + table,
	}
}

// Setup creates the table if needed. The schema must exist.
func (r *Receiver) Setup(ctx context.Context) error {
	err := pgx.BeginFunc(ctx, r.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, r.sql.lock); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, r.sql.create)
		return err
	})
	if err != nil {
		return fmt.Errorf("create the demo receiver's table: %s", store.Describe(err))
	}

	return nil
}

// Stats counts the received events.
func (r *Receiver) Stats(ctx context.Context) (ReceiverStats, error) {
	var stats ReceiverStats
	if err := r.pool.QueryRow(ctx, r.sql.stats).Scan(&stats.Events, &stats.Redeliveries); err != nil {
		return stats, fmt.Errorf("count the demo receiver's events: %s", store.Describe(err))
	}
	return stats, nil
}

// ServeHTTP responds with 200 and {"duplicate": bool, "redeliveries": n}, or with a problem: 400, 401, 405, 413, 415,
// 429, or 503 while the database is unavailable.
func (r *Receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	id, refused := r.accept(w, req)
	if refused != nil {
		r.refuse(w, req, refused.status, refused.detail)
		return
	}

	redeliveries, err := r.record(req.Context(), id)
	if err != nil {
		r.logger.WarnContext(req.Context(), "demo.unavailable", "eventId", id, "error", store.Describe(err))
		w.Header().Set("Retry-After", retryAfter)
		r.refuse(w, req, http.StatusServiceUnavailable, "failed to store the event; try again later")
		return
	}

	r.logger.InfoContext(req.Context(), "demo.received", "eventId", id, "redeliveries", redeliveries)
	writeJSON(w, "application/json", http.StatusOK, map[string]any{"duplicate": redeliveries > 0, "redeliveries": redeliveries})
}

// accept returns the event's id, or why the request is refused.
func (r *Receiver) accept(w http.ResponseWriter, req *http.Request) (uuid.UUID, *problem) {
	if req.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return uuid.Nil, &problem{status: http.StatusMethodNotAllowed, detail: "the method must be POST"}
	}
	if !isJSON(req.Header.Get("Content-Type")) {
		return uuid.Nil, &problem{status: http.StatusUnsupportedMediaType, detail: "Content-Type must be application/json"}
	}

	memory := httpserver.Memory(req.Context(), r.memory).Part(httpserver.Anonymous, "demo")
	defer memory.Release()

	body, err := httpserver.ReadBody(w, req, maxBodyBytes, memory)
	bodyErr, ok := errors.AsType[*httpserver.BodyError](err)
	switch {
	case ok && bodyErr.Status == http.StatusRequestEntityTooLarge:
		return uuid.Nil, &problem{status: http.StatusRequestEntityTooLarge, detail: "the body is too large"}
	case ok:
		return uuid.Nil, &problem{status: http.StatusBadRequest, detail: "the body can't be read"}
	case err != nil:
		w.Header().Set("Retry-After", retryAfter)
		return uuid.Nil, &problem{status: http.StatusTooManyRequests, detail: "too many events are being received"}
	}

	if err := r.verify(req.Header, body); err != nil {
		return uuid.Nil, &problem{status: http.StatusUnauthorized, detail: err.Error()}
	}
	if !json.Valid(body) {
		return uuid.Nil, &problem{status: http.StatusBadRequest, detail: "the body must be JSON"}
	}

	return eventID(req.Header)
}

func isJSON(contentType string) bool {
	mediaType, _, err := mime.ParseMediaType(contentType)
	return err == nil && mediaType == "application/json"
}

// verify duplicates the check in notifyq.VerifyWebhook.
func (r *Receiver) verify(header http.Header, body []byte) error {
	if r.keys == nil {
		return nil
	}

	return signature.Verify(r.keys, signature.Message{
		ID:         header.Get(signature.HeaderID),
		Timestamp:  header.Get(signature.HeaderTimestamp),
		Signatures: strings.Join(header.Values(signature.HeaderSignature), " "),
		Body:       body,
	}, time.Now(), maxClockSkew)
}

// eventID reads the ID from either header. Only the first is signed, so they must agree.
func eventID(header http.Header) (uuid.UUID, *problem) {
	signed := header.Get(signature.HeaderID)
	plain := header.Get(headerEventID)
	switch {
	case signed == "" && plain == "":
		return uuid.Nil, &problem{status: http.StatusBadRequest, detail: "webhook-id or X-Webhook-Event-Id is required"}
	case signed == "":
		signed = plain
	case plain != "" && signed != plain:
		return uuid.Nil, &problem{status: http.StatusBadRequest, detail: "webhook-id and X-Webhook-Event-Id must be equal"}
	}

	notUUID := &problem{status: http.StatusBadRequest, detail: "the event's id must be a UUID"}
	id, err := uuid.Parse(signed)
	if err != nil {
		return uuid.Nil, notUUID
	}
	if len(signed) != len(id.String()) { // Parse also accepts the braced and URN forms
		return uuid.Nil, notUUID
	}
	return id, nil
}

func (r *Receiver) record(ctx context.Context, id uuid.UUID) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	var redeliveries int64
	err := r.pool.QueryRow(ctx, r.sql.record, pgtype.UUID{Bytes: id, Valid: true}).Scan(&redeliveries)
	return redeliveries, err
}

// problem is an error response. It never quotes the request.
type problem struct {
	status int
	detail string
}

func writeProblem(w http.ResponseWriter, _ *http.Request, status int, detail string) {
	writeJSON(w, "application/problem+json", status, map[string]any{
		"title":  http.StatusText(status),
		"status": status,
		"detail": detail,
	})
}

func writeJSON(w http.ResponseWriter, contentType string, status int, body map[string]any) {
	text, _ := json.Marshal(body) // cannot fail for scalars
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	_, _ = w.Write(append(text, '\n'))
}

package store

import (
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/notifyqtype"
)

// webhook_deliveries.attempts has one text for each attempt, oldest first:
//
//	"204 1767323045678 35"
//	"422 1767323045678 35\nrejected: webhook: 422 Unprocessable Entity\ntitle is required"
//
// The first line has the status, the Unix time and the duration, both in milliseconds. A failure adds its error and the response.
// A success thus takes 45 bytes, which is about what its row frees by clearing the claim. Only an expired lease and an erasure leave
// an error without a line for the response.
//
// The statement that ends a claim appends the attempt, so the log needs no write of its own.

// maxAttemptTextBytes limits an attempt's error, and also its response.
const maxAttemptTextBytes = 1024

// encodeAttempt returns NULL for nil.
func encodeAttempt(a *notifyqtype.WebhookAttempt) pgtype.Text {
	if a == nil {
		return pgtype.Text{}
	}

	head := fmt.Sprintf("%d %d %d", a.Status, a.At.UnixMilli(), a.Duration.Milliseconds())
	if a.Error == "" {
		return text(head)
	}

	line := strings.ReplaceAll(a.Error, "\n", " ")
	return text(head + "\n" + cutAttemptText(line) + "\n" + cutAttemptText(a.Response))
}

func cutAttemptText(s string) string {
	if len(s) <= maxAttemptTextBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxAttemptTextBytes], "")
}

func decodeAttempt(stored string) (notifyqtype.WebhookAttempt, error) {
	var a notifyqtype.WebhookAttempt
	var at, took int64
	head, failure, _ := strings.Cut(stored, "\n")
	if _, err := fmt.Sscanf(head, "%d %d %d", &a.Status, &at, &took); err != nil {
		return notifyqtype.WebhookAttempt{}, fmt.Errorf("decode a webhook attempt: %w", err)
	}

	a.At = time.UnixMilli(at).UTC()
	a.Duration = time.Duration(took) * time.Millisecond

	var hasResponseLine bool
	a.Error, a.Response, hasResponseLine = strings.Cut(failure, "\n")
	a.Interrupted = a.Status == 0 && a.Error != "" && a.Error != erasedAttemptError && !hasResponseLine
	return a, nil
}

// appendAttemptSQL returns the attempts of the delivery e followed by the given one. A full log drops its oldest 429 first, so
// that a rate limit does not hide the other responses.
func appendAttemptSQL(attempt string) string {
	return `array_append(case when cardinality(e.attempts) >= 10 then array(
           select k.a from (select u.a, u.n from unnest(e.attempts) with ordinality u (a, n) order by u.a like '429 %', u.n desc limit 9) k
            order by k.n) else e.attempts end, ` + attempt + `)`
}

const expiredLeaseError = "the lease expired before an outcome was recorded"

// logExpiredLeaseSQL is part of the SET list of a claim. A claimed row's due time is the end of its lease. The subtraction avoids
// extracting from a timestamptz, which Citus refuses as a stable function.
var logExpiredLeaseSQL = `last_error = case when e.claim_token is null then e.last_error else '` + expiredLeaseError + `' end,
       attempts = case when e.claim_token is null then e.attempts else ` + appendAttemptSQL(`
           '0 ' || (date_part('epoch', greatest(e.next_attempt_at, 'epoch') - 'epoch'::timestamptz) * 1000)::bigint::text
                || ' 0' || chr(10) || '`+expiredLeaseError+`'`) + ` end`

const erasedAttemptError = "erased"

// erasedAttemptsSQL is the attempts of the delivery e without their texts. A failure must still differ from a success.
const erasedAttemptsSQL = `array(
           select regexp_replace(u.a, chr(10) || '.*', chr(10) || '` + erasedAttemptError + `') from unnest(e.attempts) with ordinality u (a, n) order by u.n)`

// lastAttemptSQL is enough of the last attempt of the delivery e to decode its status, and whether it failed.
const lastAttemptSQL = `coalesce(left(e.attempts[cardinality(e.attempts)], 64), '')`

// The templates for failures and releases have the placeholders {log} in their SET list, and {attempts} and {attempt} in their
// unnest. withoutLog fills them in for the outbox.
var withoutLog = []string{"{log}", "", "{attempts}", "", "{attempt}", ""}

// withLog fills them in for deliveries. The attempts are parameter n, and set is the further assignments.
func withLog(template string, n int, set string) string {
	log := ",\n       attempts = case when attempt is null then e.attempts else " + appendAttemptSQL("attempt") + " end" + set
	return strings.NewReplacer("{log}", log, "{attempts}", fmt.Sprintf(", $%d::text[]", n), "{attempt}", ", attempt").Replace(template)
}

// Delivered is a delivery that its endpoint has acknowledged.
type Delivered struct {
	ID      uuid.UUID
	Token   uuid.UUID
	Attempt *notifyqtype.WebhookAttempt
}

var deliveredColumns = columns[Delivered]{
	{"id", "uuid", perItem(func(d *Delivered) pgtype.UUID { return pgUUID(d.ID) })},
	{"token", "uuid", perItem(func(d *Delivered) pgtype.UUID { return pgUUID(d.Token) })},
	{"attempt", "text", perItem(func(d *Delivered) pgtype.Text { return encodeAttempt(d.Attempt) })},
}

// See publishedSQL for the fence and the order.
var deliveredSQL = register(`
update @webhook_deliveries e
   set published_at = statement_timestamp(), claim_token = null, locked_by = null, last_error = null,
       attempts = `+appendAttemptSQL("d.attempt")+`
  from unnest({arrays}) as d({columns})
 where e.id = any(array[d.id]) and e.claim_token = d.token
returning e.id`, deliveredColumns.placeholders(1)...)

package operate_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/operate/events"
	"github.com/notifyq/notifyq/internal/operate/groups"
	"github.com/notifyq/notifyq/internal/operate/inspect"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/operate/policies"
	"github.com/notifyq/notifyq/internal/operate/tenants"
	"github.com/notifyq/notifyq/internal/operate/webhooks"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestListCursorFitsOnlyItsOwnFilters(t *testing.T) {
	t.Parallel()
	tenant, other := "acme", "other"
	lists := []store.Filter{{}, {Tenant: &tenant}, {Tenant: &other}, {RecipientKey: &tenant}, {Channel: &tenant}, {Status: new(int16)}}
	for i, from := range lists {
		cursor := jobs.ListCursor(new(notifyqtype.ListParams), from).Encode(cursorID)
		for j, to := range lists {
			_, err := jobs.ListCursor(new(notifyqtype.ListParams), to).Decode(cursor)
			require.Equal(t, i == j, err == nil, "from list %d to list %d", i, j)
		}
	}
}

var cursorID = uuid.MustParse("0198c5f2-0000-7000-8000-000000000001")

// releasedCursor is a cursor that 0.3.0 returned.
type releasedCursor struct {
	text     string
	check    func(t *testing.T) // compares text with its key
	reencode func(text string) (string, error)
}

func released[K any](f action.CursorFormat[K], last K, text string) releasedCursor {
	return releasedCursor{
		text: text,
		check: func(t *testing.T) {
			require.Equal(t, text, f.Encode(last))
			decoded, err := f.Decode(text)
			require.NoError(t, err)
			require.Equal(t, last, decoded)
		},
		reencode: func(text string) (string, error) {
			key, err := f.Decode(text)
			return f.Encode(key), err
		},
	}
}

func releasedCursors() []releasedCursor {
	return []releasedCursor{
		released(jobs.ListCursor(new(notifyqtype.ListParams), store.Filter{Tenant: new("acme")}), cursorID, "AQGYxfIAAHAAgAAAAAAAAAErRC3UBaAZsA"),
		released(events.ParkedCursor, cursorID, "AZjF8gAAcACAAAAAAAAAAQ"),
		released(policies.Cursor, store.PolicyKey{Category: "news"}, "bmV3cw"),
		released(policies.Cursor, store.PolicyKey{Category: "news", Override: true, Tenant: "a b"}, "bmV3cyBhIGI"),
		released(tenants.UsageCursor, notifyqtype.DailyUsage{Day: store.Day(20_000).Start(), Tenant: "a b", Channel: "SMS"}, "MjAyNC0xMC0wNCBTTVMgYSBi"),
		released(action.TimeAndIDCursor, store.Cursor{At: time.UnixMicro(1_790_000_000_123_456).UTC(), ID: cursorID}, "AZjF8gAAcACAAAAAAAAAAQAGW_7aJ8JA"),
		released(groups.Cursor, store.GroupKey{Name: "news", Tenant: "a b"}, "bmV3cwphIGI"),
		released(tenants.Cursor, "a b", "YSBi"),
		released(inspect.AuditCursor, int64(1), "AAAAAAAAAAE"),
		released(webhooks.EndpointCursor, webhooks.EndpointKey{Tenant: "a b", Name: "crm"}, "Y3JtIGEgYg"),
		released(webhooks.EndpointCursor, webhooks.EndpointKey{Tenant: "a b", Name: "My CRM"}, "TXkvQ1JNIGEgYg"),
	}
}

func TestCursorsKeepTheirReleasedFormats(t *testing.T) {
	t.Parallel()
	for _, c := range releasedCursors() {
		c.check(t)
	}
}

// FuzzCursor checks that every format accepts only its canonical text, and never echoes the input.
func FuzzCursor(f *testing.F) {
	cursors := releasedCursors()
	for _, c := range cursors {
		for _, text := range []string{c.text, c.text + "\n", c.text[:2] + "\r\n" + c.text[2:], c.text + "=", c.text[:len(c.text)-1] + "B"} {
			f.Add(text)
		}
	}
	for _, text := range []string{"canary@example.test", "%00", "AA", "AQ", strings.Repeat("_", 32)} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, c := range cursors {
			switch again, err := c.reencode(text); {
			case text == "": // the first page
				require.NoError(t, err)
			case err == nil:
				require.Equal(t, text, again)
			default:
				require.Equal(t, &notifyqtype.InvalidError{Field: "Cursor", Rule: "must be a cursor returned by a previous page with the same filters"}, err)
			}
		}
	})
}

func FuzzWebhookDeliveryCursor(f *testing.F) {
	for _, seed := range []string{"", "x", strings.Repeat("A", 32), strings.Repeat("_", 32)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, cursor string) {
		parsed, err := webhooks.ParseDeliveryFilter(&notifyqtype.WebhookDeliveryFilter{Cursor: cursor}, 1)
		if err != nil {
			require.ErrorIs(t, err, notifyqtype.ErrInvalid)
			return
		}
		require.False(t, parsed.Before.At.Unix() < 0 || parsed.Before.At.After(webhooks.EndOfLog), "the database can store the time")
	})
}

package httpapi_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// A fieldCase changes one field of baseRequest.
type fieldCase struct {
	set    func(*notifyq.Notification)
	member string // the same change in JSON
	value  string

	// stored is an SQL condition that holds only after the change. n is the job's row in notifications, and f is its fallback's.
	// base is the job of the unchanged request.
	stored string

	notInherited bool // the fallback does not take the value
	identifies   bool // another value makes another job, instead of a conflict
}

// The times are in the future, and within the horizon.
var (
	baseExpiry   = time.Now().UTC().Truncate(time.Second).Add(48 * time.Hour)
	beforeExpiry = baseExpiry.Add(-time.Hour)
	afterExpiry  = baseExpiry.Add(time.Hour)
)

// Over HTTP, the API key gives the tenant.
var keysOfTenants = map[string]string{"": "owner-0123456789abcdef", "acme": "acme-0123456789abcdef"}

func jsonTime(t time.Time) string { return strconv.Quote(t.Format(time.RFC3339)) }

var fieldCases = map[string]fieldCase{
	"IdempotencyKey": {
		set:          func(n *notifyq.Notification) { n.IdempotencyKey = "other" },
		member:       "idempotencyKey",
		value:        `"other"`,
		stored:       `n.idempotency_key = 'other'`,
		notInherited: true,
		identifies:   true,
	},
	"Recipient": {
		set:          func(n *notifyq.Notification) { n.Recipient = "ben@example.test" },
		member:       "recipient",
		value:        `"ben@example.test"`,
		stored:       `n.recipient = 'ben@example.test'`,
		notInherited: true,
	},
	"Channel": {
		set:          func(n *notifyq.Notification) { n.Channel = "PUSH" },
		member:       "channel",
		value:        `"PUSH"`,
		stored:       `n.channel = 'PUSH'`,
		notInherited: true,
	},
	"Payload": {
		set:          func(n *notifyq.Notification) { n.Payload = []byte(`{"text":"other"}`) },
		member:       "payload",
		value:        `{"text":"other"}`,
		stored:       `n.payload ->> 'text' = 'other'`,
		notInherited: true,
	},
	"Priority": {
		set:    func(n *notifyq.Notification) { n.Priority = notifyq.PriorityHigh },
		member: "priority",
		value:  `"HIGH"`,
		stored: `n.priority > base.priority`,
	},
	"SendAt": {
		set:    func(n *notifyq.Notification) { n.SendAt = beforeExpiry },
		member: "sendAt",
		value:  jsonTime(beforeExpiry),
		stored: `n.scheduled_at = base.expires_at - interval '1 hour'`,
	},
	"Delay": {
		set:    func(n *notifyq.Notification) { n.Delay = time.Minute },
		member: "delaySeconds",
		value:  `60`,
		stored: `n.scheduled_at = n.created_at + interval '1 minute'`,
	},
	"ExpiresAt": {
		set:    func(n *notifyq.Notification) { n.ExpiresAt = afterExpiry },
		member: "expiresAt",
		value:  jsonTime(afterExpiry),
		stored: `n.expires_at = base.expires_at + interval '1 hour'`,
	},
	"Tenant": {
		set:        func(n *notifyq.Notification) { n.Tenant = "acme" },
		member:     "tenant",
		value:      `"acme"`,
		stored:     `n.tenant = 'acme'`,
		identifies: true,
	},
	"User": {
		set:    func(n *notifyq.Notification) { n.User = "ann" },
		member: "user",
		value:  `"ann"`,
		stored: `n.user_id = 'ann'`,
	},
	"MaxAttempts": {
		set:    func(n *notifyq.Notification) { n.MaxAttempts = 7 },
		member: "maxAttempts",
		value:  `7`,
		stored: `n.max_attempts = 7`,
	},
	"OnAmbiguous": {
		set:    func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark },
		member: "onAmbiguous",
		value:  `"park"`,
		stored: `n.on_ambiguous & 1 = 1`,
	},
	"Group": {
		set:    func(n *notifyq.Notification) { n.Group = "other" },
		member: "group",
		value:  `"other"`,
		stored: `n.group_name = 'other'`,
	},
	"Replace": {
		set:    func(n *notifyq.Notification) { n.Replace = true },
		member: "replace",
		value:  `true`,
		stored: `base.id in (select id from @notification_outcomes) and n.id in (select id from @notification_queue)`,
	},
	"Category": {
		set:    func(n *notifyq.Notification) { n.Category = "news" },
		member: "category",
		value:  `"news"`,
		stored: `n.category = 'news'`,
	},
	"TimeZone": {
		set:    func(n *notifyq.Notification) { n.TimeZone = "Asia/Tokyo" },
		member: "timeZone",
		value:  `"Asia/Tokyo"`,
		stored: `n.time_zone = 'Asia/Tokyo'`,
	},
	"Sensitive": {
		set:    func(n *notifyq.Notification) { n.Sensitive = true },
		member: "sensitive",
		value:  `true`,
		stored: `n.sensitive`,
	},
	"Fallback.After": {
		set:          func(n *notifyq.Notification) { n.Fallback.After = time.Minute },
		member:       "fallback.afterSeconds",
		value:        `60`,
		stored:       `f.fallback_after_us = 60e6`,
		notInherited: true,
	},
	"Fallback.Channel": {
		set:          func(n *notifyq.Notification) { n.Fallback.Channel = "PUSH" },
		member:       "fallback.channel",
		value:        `"PUSH"`,
		stored:       `f.channel = 'PUSH'`,
		notInherited: true,
	},
	"Fallback.Recipient": {
		set:          func(n *notifyq.Notification) { n.Fallback.Recipient = "+14155550199" },
		member:       "fallback.recipient",
		value:        `"+14155550199"`,
		stored:       `f.recipient = '+14155550199'`,
		notInherited: true,
	},
	"Fallback.Payload": {
		set:          func(n *notifyq.Notification) { n.Fallback.Payload = []byte(`{"text":"other"}`) },
		member:       "fallback.payload",
		value:        `{"text":"other"}`,
		stored:       `f.payload ->> 'text' = 'other'`,
		notInherited: true,
	},
	"Fallback.ExpiresAt": {
		set:          func(n *notifyq.Notification) { n.Fallback.ExpiresAt = afterExpiry },
		member:       "fallback.expiresAt",
		value:        jsonTime(afterExpiry),
		stored:       `f.expires_at = n.expires_at + interval '1 hour'`,
		notInherited: true,
	},
	"Digest.Key": {
		set:    func(n *notifyq.Notification) { n.Digest.Key = "post-17" },
		member: "digest.key",
		value:  `"post-17"`,
		stored: `n.digest_key = 'post-17'`,
	},
	"Digest.Window": {
		set:    func(n *notifyq.Notification) { n.Digest.Window = time.Hour },
		member: "digest.windowSeconds",
		value:  `3600`,
		stored: `n.digest_window_us = 3600e6`,
	},
}

func TestEveryNotificationFieldIsStoredAndCompared(t *testing.T) {
	t.Parallel()
	fields := fieldPaths(reflect.TypeFor[notifyq.Notification](), "")
	require.ElementsMatch(t, fields, slices.Collect(maps.Keys(fieldCases)), "each field of Notification needs an entry in fieldCases")

	for name, schedule := range scheduleFuncs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, keys(t, keysOfTenants[""]+":*:schedule,"+keysOfTenants["acme"]+":acme:schedule"))
			for _, field := range fields {
				t.Run(field, func(t *testing.T) { s.checkField(t, schedule, field) })
			}
		})
	}
}

// fieldPaths lists a struct's exported fields. For a pointer to a struct, it lists that struct's, as in "Digest.Key".
func fieldPaths(of reflect.Type, prefix string) (paths []string) {
	for _, field := range reflect.VisibleFields(of) {
		if !field.IsExported() {
			continue
		}
		if field.Type.Kind() == reflect.Pointer && field.Type.Elem().Kind() == reflect.Struct {
			paths = append(paths, fieldPaths(field.Type.Elem(), prefix+field.Name+".")...)
			continue
		}
		paths = append(paths, prefix+field.Name)
	}
	return paths
}

func (s *server) checkField(t *testing.T, schedule scheduleFunc, field string) {
	c := fieldCases[field]
	request := baseRequest(field)
	require.Equal(t, "new", schedule(s, t, request))
	base := s.jobOf(t, request)
	require.False(t, s.jobMeets(t, c.stored, base.ID, base.ID), "the condition must depend on the field")

	c.set(&request.Notification)
	request.json = withMember(t, request.json, c.member, c.value)
	if !c.identifies {
		require.Equal(t, "key_reused", schedule(s, t, request), "the fingerprint must include the field")
		request.IdempotencyKey += "-changed"
		request.json = withMember(t, request.json, "idempotencyKey", strconv.Quote(request.IdempotencyKey))
	}

	require.Equal(t, "new", schedule(s, t, request))
	job := s.jobOf(t, request)
	assert.True(t, s.jobMeets(t, c.stored, job.ID, base.ID), "the job must store the field")
	if request.Fallback != nil {
		assert.Equal(t, !c.notInherited, s.jobMeets(t, c.stored, job.FallbackID, base.ID), "whether the fallback inherits the field")
	}

	if returned := reflect.ValueOf(job).FieldByName(field); returned.IsValid() {
		given := reflect.ValueOf(request.Notification).FieldByName(field)
		assert.Equal(t, given.Interface(), returned.Interface(), "Job must return the field")
	}

	for name, repeat := range scheduleFuncs {
		assert.Equal(t, "replayed", repeat(s, t, request), "%s must compute the same fingerprint", name)
	}
}

// A fieldRequest is one request, in Go and in the JSON of schedule_json.
type fieldRequest struct {
	notifyq.Notification
	json string
}

// baseRequest has a fallback, unless the field belongs to a digest. A request cannot have both.
func baseRequest(field string) fieldRequest {
	n := notifyq.Notification{
		IdempotencyKey: field,
		Group:          field,
		Recipient:      "ann@example.test",
		Channel:        notifyq.ChannelEmail,
		Payload:        []byte(`{}`),
		ExpiresAt:      baseExpiry,
	}
	members := fmt.Sprintf(`"idempotencyKey":%[1]q,"group":%[1]q,"recipient":"ann@example.test","channel":"EMAIL","payload":{},"expiresAt":%[2]s`,
		field, jsonTime(baseExpiry))

	if strings.HasPrefix(field, "Digest.") {
		n.Digest = &notifyq.Digest{Window: time.Minute}
		return fieldRequest{n, `{` + members + `,"digest":{"windowSeconds":60}}`}
	}

	n.Fallback = &notifyq.Fallback{Channel: notifyq.ChannelSMS, Recipient: "+14155550123", Payload: []byte(`{}`)}
	return fieldRequest{n, `{` + members + `,"fallback":{"channel":"SMS","recipient":"+14155550123","payload":{}}}`}
}

// withMember sets a member, such as "digest.key", of a JSON object. An empty value removes it.
func withMember(t *testing.T, object, path, value string) string {
	t.Helper()
	var members map[string]json.RawMessage
	require.NoError(t, json.Unmarshal([]byte(object), &members))

	name, rest, nested := strings.Cut(path, ".")
	if nested {
		value = withMember(t, string(members[name]), rest, value)
	}
	members[name] = json.RawMessage(value)
	if value == "" {
		delete(members, name)
	}

	text, err := json.Marshal(members)
	require.NoError(t, err)
	return string(text)
}

// A scheduleFunc returns the same outcomes as viaSQL.
type scheduleFunc func(*server, *testing.T, fieldRequest) string

var scheduleFuncs = map[string]scheduleFunc{
	"Go": func(s *server, t *testing.T, r fieldRequest) string {
		scheduled, err := s.client.Schedule(t.Context(), r.Notification)
		if errors.Is(err, notifyq.ErrKeyReused) {
			return "key_reused"
		}
		require.NoError(t, err)

		if scheduled.Replayed {
			return "replayed"
		}
		return "new"
	},
	"HTTP": func(s *server, t *testing.T, r fieldRequest) string {
		response := s.post(t, "/notifications", withMember(t, r.json, "tenant", ""), "Authorization", "Bearer "+keysOfTenants[r.Tenant])
		outcomes := map[int]string{http.StatusCreated: "new", http.StatusOK: "replayed", http.StatusConflict: "key_reused"}
		require.Contains(t, outcomes, response.status, response.body)
		return outcomes[response.status]
	},
	"SQL": func(s *server, t *testing.T, r fieldRequest) string {
		return s.viaSQL(t, r.json)
	},
}

func (s *server) jobOf(t *testing.T, r fieldRequest) notifyq.Job {
	t.Helper()
	var id uuid.UUID
	query := `select id from ` + s.db.Schema + `.notifications where tenant = $1 and idempotency_key = $2`
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), query, r.Tenant, r.IdempotencyKey).Scan(&id))

	job, err := s.client.Get(t.Context(), id)
	require.NoError(t, err)
	return job
}

// jobMeets evaluates the condition of a fieldCase. An @ stands for the schema.
func (s *server) jobMeets(t *testing.T, condition string, id, base uuid.UUID) (meets bool) {
	t.Helper()
	query := `select (` + condition + `) is true
		from @notifications base, @notifications n left join @notifications f on f.id = n.fallback_id
		where n.id = $1 and base.id = $2`

	query = strings.ReplaceAll(query, " @", " "+s.db.Schema+".")
	require.NoError(t, s.db.Pool.QueryRow(t.Context(), query, id, base).Scan(&meets))
	return meets
}

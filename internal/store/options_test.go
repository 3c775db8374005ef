package store

import (
	"reflect"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

// everyOption has a distinct value in each field.
var everyOption = Options{
	Group: "news", Category: "offers", TimeZone: "Europe/Berlin", Sensitive: true,
	DigestKey: "comments", DigestWindow: 90 * time.Second, DigestID: uuid.UUID{1}, DigestSize: 7,
	FallbackStarted: true, FallbackID: uuid.UUID{2}, FallbackFor: uuid.UUID{3}, SharedFallback: uuid.UUID{5}, Withdrawn: "replaced",
	User: "ann", Templated: true, Transit: time.Minute,
}

// Each option is stored alone, which would expose one that is read only together with another, and then all at once.
func TestOptionsSurviveInsertReadAndClaim(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	cases := []Options{{}, everyOption}
	for field, value := range reflect.ValueOf(everyOption).Fields() {
		require.False(t, value.IsZero(), "add %s to everyOption", field.Name)
		var alone Options
		reflect.ValueOf(&alone).Elem().FieldByIndex(field.Index).Set(value)
		cases = append(cases, alone)
	}
	for _, want := range cases {
		job := aJob()
		job.Options = want
		id := b.insert(job)
		// Other statements write the read-only options.
		b.exec(`update @notifications set fallback_state = case when $1 then 'started' end, fallback_id = nullif($2::uuid, $5::uuid),
			fallback_for = nullif($3::uuid, $5::uuid), digest_id = nullif($4::uuid, $5::uuid), withdrawn = nullif($6, ''),
			shared_fallbacks = nullif(array[$7::uuid], array[$5::uuid]),
			on_ambiguous = on_ambiguous & 7`,
			want.FallbackStarted, want.FallbackID, want.FallbackFor, want.DigestID, uuid.Nil, want.Withdrawn, want.SharedFallback)
		b.exec(`update @notification_queue set next_attempt_at = now()`)

		read, err := b.store.Jobs(t.Context(), b.Pool, nil, id)
		require.NoError(t, err)
		require.Equal(t, want, *read[0].Options())
		claimed, _ := b.claimRanges(1, Range{Priority: 2, Limit: 1})
		require.Equal(t, want, claimed[0].Options)
		b.deleteJobs()
	}
}

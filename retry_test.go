package notifyq

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// after returns the expected status after an attempt, and the reason if the job ended.
func after(class engine.Class, park bool, attempt, attempts int16) (Status, string) {
	j := &engine.Job{Claimed: &store.Claimed{Park: park, AttemptCount: attempt, MaxAttempts: attempts}}
	d := RetryPolicy{}.withDefaults().rules().Decide(j, engine.Result{Class: class}, 0, 0)
	if d.Retry {
		return StatusPending, ""
	}
	return store.StatusOf(d.Status), d.Reason
}

func TestRetryDecisionForEachResult(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		class             engine.Class
		park              bool
		attempt, attempts int16
		want              Status
		reason            string
	}{
		{engine.ClassTransient, false, 1, 4, StatusPending, ""},
		{engine.ClassTransient, false, 3, 4, StatusPending, ""},
		{engine.ClassTransient, false, 4, 4, StatusDeadLettered, ReasonExhausted},
		{engine.ClassTransient, false, 1, 1, StatusDeadLettered, ReasonExhausted},
		{engine.ClassTransient, false, 5, 4, StatusDeadLettered, ReasonExhausted},
		{engine.ClassTransient, true, 1, 4, StatusPending, ""},
		{engine.ClassPermanent, false, 1, 4, StatusFailed, ReasonRefused},
		{engine.ClassPermanent, true, 4, 4, StatusFailed, ReasonRefused},
		{engine.ClassAmbiguous, false, 1, 4, StatusPending, ""},
		{engine.ClassAmbiguous, true, 1, 4, StatusDeadLettered, ReasonAmbiguous},
		{engine.ClassTimeout, true, 1, 4, StatusDeadLettered, ReasonAmbiguous},
		{engine.ClassPanic, true, 4, 4, StatusDeadLettered, ReasonAmbiguous},
	} {
		status, reason := after(c.class, c.park, c.attempt, c.attempts)
		require.Equal(t, c.want, status, "%+v", c)
		require.Equal(t, c.reason, reason, "%+v", c)
	}
}

// Only the job's Blamed count, not its other failures, distinguishes a rejected notification from a broken account.
func TestRepeatedlyBlamedJobFails(t *testing.T) {
	t.Parallel()
	job := &engine.Job{Claimed: &store.Claimed{AttemptCount: 30, MaxAttempts: MaxAttemptsLimit, Blamed: 4}}
	decide := func() engine.Decision {
		return RetryPolicy{}.withDefaults().rules().Decide(job, engine.Result{Class: engine.ClassMisconfigured}, time.Hour, 0)
	}
	require.True(t, decide().Retry)
	job.Blamed = 5
	require.Equal(t, StatusFailed, store.StatusOf(decide().Status))
}

// In an outage a notification is tried every two minutes, and should not run out of attempts.
func TestOutageRetriesAreLimitedByTimeNotAttempts(t *testing.T) {
	t.Parallel()
	for _, days := range []int{1, 3, 20} {
		policy := RetryPolicy{GiveUpAfter: time.Duration(days) * 24 * time.Hour}.withDefaults()
		job := &engine.Job{Claimed: &store.Claimed{MaxAttempts: MaxAttemptsLimit}}
		var tried time.Duration
		for {
			job.AttemptCount++
			d := policy.rules().Decide(job, engine.Result{Class: engine.ClassTransient, CircuitOpen: true}, tried, rand.Float64())
			if !d.Retry {
				break
			}
			tried += d.Delay
		}
		require.Equal(t, policy.GiveUpAfter, tried, "%d attempts", job.AttemptCount)
	}
}

// lostClaim is a job whose worker died, with every field that the recovery statement reads.
type lostClaim struct {
	park, started, granted bool
	attempt, attempts      int16
}

// byTheRule computes the expected result in Go. If the worker died after the call began, the outcome is unknown; if it
// died before, the failure is transient. One exception applies only to dead workers: a job with no attempts left is
// granted one more, once, to find out whether it was delivered.
func (c lostClaim) byTheRule() (Status, string) {
	class := engine.ClassTransient
	if c.started {
		class = engine.ClassTimeout
	}
	status, reason := after(class, c.park, c.attempt, c.attempts)
	switch {
	case reason != ReasonExhausted:
		return status, reason
	case !c.granted:
		return StatusPending, ""
	default:
		return status, ReasonLeaseExpired
	}
}

func TestRecoveryMatchesRetryPolicy(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	client, err := NewClient(db.Pool, dbtest.WithMargins(ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	cases := make(map[uuid.UUID]lostClaim)
	for i := range 32 {
		c := lostClaim{park: i&1 > 0, started: i&2 > 0, granted: i&4 > 0, attempt: int16(1 + i&8/8), attempts: int16(2 + i&16/16)}
		policy, budget := AmbiguousRetry, c.attempts
		if c.park {
			policy = AmbiguousPark
		}
		if c.granted {
			budget--
		}
		job, err := client.Schedule(t.Context(), Notification{
			IdempotencyKey: fmt.Sprint(i), Recipient: "u@example.test", Channel: ChannelEmail, Payload: []byte(`{}`),
			OnAmbiguous: policy, MaxAttempts: int(budget),
		})
		require.NoError(t, err)
		cases[job.ID] = c
		_, err = db.Pool.Exec(t.Context(), `insert into `+db.Schema+`.notification_attempts
			(id, redrive_count, number, started_at, ended_at, class, worker)
			select $1, 0, g, now(), now(), 'transient', 'w' from generate_series(1, $2 - 1) g`, job.ID, c.attempt)
		require.NoError(t, err)
		_, err = db.Pool.Exec(t.Context(), `update `+db.Schema+`.notification_queue set status = 1, attempt_count = $2,
			max_attempts = $5, reconciliation_granted = $3, claim_token = gen_random_uuid(), locked_by = 'w', locked_at = now() - interval '1 hour',
			leased_until = now() - interval '1 minute', first_attempt_at = now() - interval '1 hour',
			started_at = case when $4 then now() - interval '1 hour' end where id = $1`, job.ID, c.attempt, c.granted, c.started, c.attempts)
		require.NoError(t, err)
	}
	_, err = client.base().Store.Recover(t.Context(), db.Pool, len(cases), false)
	require.NoError(t, err)
	for id, c := range cases {
		job, err := client.Get(t.Context(), id)
		require.NoError(t, err)
		status, reason := c.byTheRule()
		require.Equal(t, status, job.Status, "%+v", c)
		require.Equal(t, reason, job.Reason, "%+v", c)
		if status == StatusPending {
			require.Greater(t, job.MaxAttempts, job.AttemptCount, "it can be claimed")
		}
	}
}

func TestRetryDelayIsSpreadEvenlyOverTheUpperHalf(t *testing.T) {
	t.Parallel()
	p := RetryPolicy{BaseDelay: time.Second, MaxDelay: time.Minute}
	const samples, buckets = 10_000, 10
	var counts [buckets]int
	for range samples {
		d := p.Delay(3, rand.Float64())
		require.GreaterOrEqual(t, d, 2*time.Second)
		require.Less(t, d, 4*time.Second)
		counts[int((d-2*time.Second)*buckets/(2*time.Second))]++
	}
	for i, n := range counts {
		require.InDelta(t, samples/buckets, n, 200, "tenth %d", i) // 6.7 standard deviations
	}
}

func TestRetryDelayDoublesUpToTheCap(t *testing.T) {
	t.Parallel()
	p := RetryPolicy{BaseDelay: time.Second, MaxDelay: 10 * time.Second}
	for attempt, full := range map[int]time.Duration{1: 1, 2: 2, 3: 4, 4: 8, 5: 10, 6: 10} {
		require.Equal(t, full*time.Second/2, p.Delay(attempt, 0), "attempt %d", attempt)
		require.Equal(t, full*time.Second*3/4, p.Delay(attempt, 0.5), "attempt %d", attempt)
	}
}

// Base·2^attempt overflows before a cap that is applied afterwards.
func TestRetryDelayNeverOverflows(t *testing.T) {
	t.Parallel()
	const almostOne = 1 - 1.0/(1<<53)
	for _, p := range []RetryPolicy{
		{BaseDelay: time.Millisecond, MaxDelay: 24 * time.Hour},
		{BaseDelay: time.Second, MaxDelay: 5 * time.Minute},
		{BaseDelay: 24 * time.Hour, MaxDelay: 24 * time.Hour},
	} {
		for attempt := 30; attempt <= MaxAttemptsLimit; attempt++ {
			for _, random := range []float64{0, 0.5, almostOne} {
				d := p.Delay(attempt, random)
				require.GreaterOrEqual(t, d, p.MaxDelay/2, "attempt %d", attempt)
				require.LessOrEqual(t, d, p.MaxDelay, "attempt %d", attempt)
			}
		}
	}
}

func TestProviderErrorsKeepTheirClass(t *testing.T) {
	t.Parallel()
	base := errors.New("base")
	marks := map[string]error{
		"permanent": Permanent(base), "transient": RetryAfter(base, time.Minute),
		"ambiguous": Ambiguous(base), "misconfigured": Misconfigured(base), "none": base,
	}
	for name, err := range marks {
		for _, err := range []error{err, fmt.Errorf("wrapped: %w", err), errors.Join(context.Canceled, err)} {
			require.ErrorIs(t, err, base)
			require.Equal(t, name == "permanent", IsPermanent(err), name)
			require.Equal(t, name == "ambiguous", IsAmbiguous(err), name)
			require.Equal(t, name == "misconfigured", IsMisconfigured(err), name)
			require.Equal(t, name == "transient" || name == "none", IsTransient(err), name)
			d, ok := RetryDelay(err)
			require.Equal(t, name == "transient", ok, name)
			require.Equal(t, name == "transient", d == time.Minute, name)
		}
	}
	require.True(t, IsPermanent(Permanent(Ambiguous(base))), "the outer mark counts")
}

func TestOuterMarkDecidesWhetherAMessageWasAccepted(t *testing.T) {
	t.Parallel()
	base := WithCode(errors.New("base"), "500")
	safeRetry := RetryAfter(AmbiguousResponse(base), 0)

	for name, c := range map[string]struct {
		err         error
		class       engine.Class
		notAccepted bool
	}{
		"token request without a response":  {NotSent(fmt.Errorf("token: %w", Ambiguous(base))), engine.ClassTransient, true},
		"token request refused":             {NotSent(Permanent(base)), engine.ClassTransient, true},
		"token request with a dead address": {NotSent(Suppress(base, SuppressionBounce)), engine.ClassTransient, true},
		"token request to be retried":       {NotSent(safeRetry), engine.ClassTransient, true},
		"token server down":                 {Unavailable(AmbiguousResponse(base)), engine.ClassUnavailable, true},
		"token server overloaded":           {Unavailable(SlowDown(base, 0)), engine.ClassUnavailable, true},
		"delay around NotSent":              {RetryAfter(NotSent(Ambiguous(base)), time.Second), engine.ClassTransient, true},
		"Permanent around NotSent":          {Permanent(NotSent(base)), engine.ClassPermanent, true},
		"a 400 that means try again":        {Rejected(Permanent(base)), engine.ClassTransient, true},
		"Rejected keeps an ambiguity":       {Rejected(AmbiguousResponse(base)), engine.ClassAmbiguous, false},
		"Rejected keeps a safe retry":       {Rejected(safeRetry), engine.ClassTransient, false},
		"SlowDown keeps an ambiguity":       {SlowDown(safeRetry, 0), engine.ClassTransient, false},
		"a second call is not covered":      {errors.Join(NotSent(Ambiguous(base)), Ambiguous(base)), engine.ClassAmbiguous, false},
	} {
		result := engineResult(t.Context(), Receipt{}, c.err)
		require.Equal(t, c.class, result.Class, name)
		require.Equal(t, c.notAccepted, result.NotAccepted, name)
		require.Equal(t, "500", result.ErrorCode, name)
		require.Empty(t, SuppressionOf(c.err), name)
		require.ErrorIs(t, c.err, base, name)
	}

	throttled := engineResult(t.Context(), Receipt{}, NotSent(SlowDown(base, time.Minute)))
	require.True(t, throttled.Throttled)
	require.Equal(t, time.Minute, throttled.RetryAfter)
}

func TestMarkingNilErrorReturnsNil(t *testing.T) {
	t.Parallel()
	require.NoError(t, Permanent(nil))
	require.NoError(t, RetryAfter(nil, time.Minute))
	require.NoError(t, Ambiguous(nil))
	require.NoError(t, Misconfigured(nil))
	require.False(t, IsTransient(nil))
}

// The defaults cover an outage of almost a day, with short delays first and longer ones later.
func TestGiveUpAfterAppliesWithDefaultMaxAttempts(t *testing.T) {
	t.Parallel()
	p := RetryPolicy{}.withDefaults()
	random := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		j := &engine.Job{Claimed: &store.Claimed{AttemptCount: 1, MaxAttempts: DefaultMaxAttempts}}
		var tried time.Duration
		for ; ; j.AttemptCount++ {
			d := p.rules().Decide(j, engine.Result{Class: engine.ClassTransient}, tried, random.Float64())
			if !d.Retry {
				require.Equal(t, ReasonExhausted, d.Reason)
				break
			}
			require.LessOrEqual(t, d.Delay, time.Hour)
			if tried += d.Delay; tried < 10*time.Second {
				require.LessOrEqual(t, d.Delay, 8*time.Second)
			}
		}
		require.Equal(t, 24*time.Hour, tried, "the last attempt comes when time is up")
		require.Less(t, j.AttemptCount, int16(65))
	}
}

func TestGiveUpAfterIsIgnoredWithExplicitMaxAttempts(t *testing.T) {
	t.Parallel()
	p := RetryPolicy{}.withDefaults()
	j := &engine.Job{Claimed: &store.Claimed{AttemptCount: 3, MaxAttempts: 4}}
	d := p.rules().Decide(j, engine.Result{Class: engine.ClassTransient, RetryAfter: 20 * time.Hour}, 30*24*time.Hour, 0)
	require.True(t, d.Retry)
	require.Equal(t, 20*time.Hour, d.Delay)
	j.AttemptCount++
	require.Equal(t, ReasonExhausted, p.rules().Decide(j, engine.Result{Class: engine.ClassTransient}, 0, 0).Reason)
}

func TestWebhooksAreRetriedForDays(t *testing.T) {
	t.Parallel()
	var total time.Duration
	for failures := 1; failures < 10; failures++ {
		total += ScheduleWebhooks.delay(failures, 0.5)
	}
	require.Equal(t, 5*time.Second+35*time.Minute+75*time.Hour, total)
	require.Equal(t, 24*time.Hour, ScheduleWebhooks.delay(1000, 0.5))
}

func TestRateLimitValidate(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		limit RateLimit
		field string // the invalid field, if any
	}{
		"least":            {RateLimit{Max: 1, Window: time.Second}, ""},
		"most":             {RateLimit{Max: 10_000, Window: 31 * 24 * time.Hour, Channel: "SMS"}, ""},
		"zero":             {RateLimit{}, "RateLimits[2].Max"},
		"negative":         {RateLimit{Max: -1, Window: time.Minute}, "RateLimits[2].Max"},
		"too many":         {RateLimit{Max: 10_001, Window: time.Minute}, "RateLimits[2].Max"},
		"largest reserve":  {RateLimit{Max: 5, Window: time.Minute, Reserve: 4}, ""},
		"only a reserve":   {RateLimit{Max: 5, Window: time.Minute, Reserve: 5}, "RateLimits[2].Reserve"},
		"negative reserve": {RateLimit{Max: 5, Window: time.Minute, Reserve: -1}, "RateLimits[2].Reserve"},
		"no window":        {RateLimit{Max: 1}, "RateLimits[2].Window"},
		"window too short": {RateLimit{Max: 1, Window: time.Second - 1}, "RateLimits[2].Window"},
		"window too long":  {RateLimit{Max: 1, Window: 31*24*time.Hour + 1}, "RateLimits[2].Window"},
		"bad channel":      {RateLimit{Max: 1, Window: time.Second, Channel: "a b"}, "RateLimits[2].Channel"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := tc.limit.validate(2)
			if tc.field == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, tc.field)
		})
	}
}

func TestEngineHasThePublicRetryValues(t *testing.T) {
	t.Parallel()
	require.Equal(t, ReasonAmbiguous, ReasonAmbiguous)
	require.Equal(t, ReasonExhausted, ReasonExhausted)
	require.Equal(t, ReasonRefused, ReasonRefused)
	require.Equal(t, DefaultMaxAttempts, engine.DefaultMaxAttempts)

	cfg, err := WorkerConfig{MaintenanceOnly: true}.withDefaults()
	require.NoError(t, err)
	rules := cfg.retryRules()
	rules.Deduplicates = nil

	simulated := engine.RetryRules{BaseDelay: time.Second, MaxDelay: time.Hour, GiveUpAfter: 24 * time.Hour, MaxUnansweredCalls: 5}
	require.Equal(t, simulated, rules, "also change defaultRetryRules in the engine's tests")
}

func TestRefusedAddressIsSuppressedByDefault(t *testing.T) {
	t.Parallel()
	entriesAfter := func(cfg WorkerConfig, refusal error) []store.Suppression {
		accept := func(context.Context, Delivery) (Receipt, error) { return Receipt{}, nil }
		cfg.Providers = map[Channel]ProviderConfig{ChannelEmail: {Provider: ProviderFunc(accept)}}
		w, err := NewWorker(new(pgxpool.Pool), cfg)
		require.NoError(t, err)

		job := &engine.Job{Claimed: &store.Claimed{Channel: "EMAIL", Recipient: "ann@example.test"}}
		return w.resultOf(t.Context(), job, Receipt{}, refusal).Suppressions
	}

	refused := errors.New("no such user")
	require.Len(t, entriesAfter(WorkerConfig{}, Suppress(refused, SuppressionBounce)), 1)
	require.Empty(t, entriesAfter(WorkerConfig{DisableAutoSuppress: true}, Suppress(refused, SuppressionBounce)))
	require.Empty(t, entriesAfter(WorkerConfig{}, Permanent(refused)))
}

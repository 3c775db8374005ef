package scrape

import (
	"bytes"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/metrics"
)

func TestJSONMatchesTheContract(t *testing.T) {
	t.Parallel()
	src := &source{stats: sampleStats()}
	m := newMetrics(t, metrics.Config{Client: src})
	m.sampler.Take(t.Context())
	lastSample(m).Took = time.Hour // an expensive sample is reused
	resp := get(m, "application/json")
	require.Equal(t, http.StatusOK, resp.Code)
	require.Equal(t, "application/json", resp.Header().Get("Content-Type"))
	require.Equal(t, "Accept", resp.Header().Get("Vary"))
	require.Equal(t, "0", resp.Header().Get("Age"))
	require.Equal(t, `{"jobs":{"pending":1,"processing":2,"sent":3,"failed":4,"deadLettered":5,"cancelled":6},`+
		`"queueLagSeconds":1.5,"webhooks":{"pending":7,"delivered":10,"givenUp":9},"estimated":false}`+"\n", resp.Body.String())
	require.Equal(t, 1, src.asked)
}

func TestJSONReflectsEarlierWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		src := &source{}
		m := newMetrics(t, metrics.Config{Client: src})
		go m.Run(t.Context())
		synctest.Wait()
		src.set(sampleStats(), nil)
		require.Contains(t, get(m, "application/json").Body.String(), `"pending":1`)
	})
}

func TestJSONServesLastSampleForAMinute(t *testing.T) {
	t.Parallel()
	src := &source{err: errors.New("database connection failed")}
	var logs bytes.Buffer
	m := newMetrics(t, metrics.Config{Client: src, Logger: slog.New(slog.NewTextHandler(&logs, nil))})
	m.sampler.Take(t.Context())
	resp := get(m, "application/json")
	require.Equal(t, http.StatusServiceUnavailable, resp.Code)
	require.Equal(t, "1", resp.Header().Get("Retry-After"))
	require.Equal(t, "application/problem+json", resp.Header().Get("Content-Type"))

	src.set(sampleStats(), nil)
	m.sampler.Take(t.Context())
	src.set(notifyq.Stats{}, errors.New("database connection failed"))
	m.sampler.Take(t.Context())
	m.sampler.Take(t.Context())
	older := func(by time.Duration) {
		lastSample(m).At = lastSample(m).At.Add(-by)
	}
	older(45 * time.Second)
	resp = get(m, "application/json")
	require.Equal(t, http.StatusOK, resp.Code)
	require.Contains(t, resp.Body.String(), `"sent":3`)
	require.Regexp(t, `^4[5-9]$`, resp.Header().Get("Age"))
	older(20 * time.Second)
	resp = get(m, "application/json")
	require.Equal(t, http.StatusServiceUnavailable, resp.Code, "a stale number would be read as current")
	require.Equal(t, "1", resp.Header().Get("Retry-After"))
	require.Equal(t, "application/problem+json", resp.Header().Get("Content-Type"))
	require.Empty(t, resp.Header().Get("Age"))
	text := get(m, "").Body.String()
	require.Contains(t, text, `notifyq_jobs{status="sent"} 3`)
	require.Contains(t, text, "notifyq_sample_failures_total 3")
	require.Regexp(t, `notifyq_sample_age_seconds 6[0-9]\.`, text)
	require.Equal(t, 2, strings.Count(logs.String(), "metrics.sample_failed"), "once an outage")

	src.set(sampleStats(), nil)
	m.sampler.Take(t.Context())
	lastSample(m).Took = time.Hour // so the sample is reused
	require.Equal(t, http.StatusOK, get(m, "application/json").Code)
}

func TestAcceptHeaders(t *testing.T) {
	t.Parallel()
	for accept, want := range map[string]bool{
		"": false, "*/*": false, "text/plain": false, "text/html,application/xhtml+xml,*/*;q=0.8": false,
		"application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1": false,
		"application/json": true, "Application/JSON; charset=utf-8": true, "application/json, text/plain, */*": true,
		"text/plain, application/json;q=0.5": false, "application/json;q=0": false, "application/json;q=x": false,
		"text/plain;q=0.1,application/json;q=0.2": true, "application/*": false, "application/problem+json": false,
	} {
		require.Equal(t, want, prefersJSON([]string{accept}), accept)
	}
	require.True(t, prefersJSON([]string{"text/html", "application/json"}))
}

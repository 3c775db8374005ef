package chatwebhook

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/declared"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

const (
	selfHosted = "https://127.0.0.1:8065/hooks/"
	// hang is the worker's default timeout.
	hang = 10 * time.Second
)

// slowChat is a provider whose calls take as long as the last segment of their URL says. It uses no network.
type slowChat struct{ *Provider }

func newSlowChat(t *testing.T) slowChat {
	t.Helper()
	p, err := newWithMargin(Config{AllowCIDRs: loopback, Transport: vendortest.Transport(func(w http.ResponseWriter, r *http.Request) {
		takes, err := time.ParseDuration(r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:])
		assert.NoError(t, err)

		time.Sleep(takes)
		if takes >= hang {
			w.WriteHeader(http.StatusGatewayTimeout)
		}
	})})
	require.NoError(t, err)
	return slowChat{p}
}

func (c slowChat) send(ctx context.Context, server string, hook int, takes time.Duration) error {
	_, err := c.Deliver(ctx, notifyq.Delivery{Payload: withHook([]byte(`{"text":"Hi"}`), fmt.Sprintf("%s%d/%s", server, hook, takes))})
	return err
}

// drain sends to different webhooks from a number of slots, and returns how many calls were postponed.
func (c slowChat) drain(t *testing.T, slots, each int, takes time.Duration) int {
	t.Helper()
	var postponed atomic.Int32
	var all sync.WaitGroup
	for slot := range slots {
		all.Go(func() {
			for range each {
				began := time.Now()
				err := c.send(t.Context(), selfHosted, slot, takes)
				if errors.Is(err, declared.ErrPostponed) {
					postponed.Add(1)
				} else if takes < hang {
					assert.NoError(t, err)
					assert.Less(t, time.Since(began), hang)
				}
			}
		})
	}
	all.Wait()
	return int(postponed.Load())
}

func TestAHangingServerKeepsFourCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowChat(t)
		var ended atomic.Int32
		var all sync.WaitGroup
		for i := range 40 {
			all.Go(func() {
				_ = c.send(t.Context(), selfHosted, i%10, hang) // some also wait for their webhook
				ended.Add(1)
			})
		}

		time.Sleep(minStall * 3 / 2)
		require.EqualValues(t, 40-serverCalls, ended.Load())

		began := time.Now()
		err := c.send(t.Context(), selfHosted, 41, 0)
		require.ErrorIs(t, err, declared.ErrPostponed)
		require.True(t, notifyq.IsNotSent(err))
		require.Equal(t, notifyq.ScopeRecipient, notifyq.ScopeOf(err))
		require.NoError(t, c.send(t.Context(), "https://127.0.0.1:8066/", 0, 0))
		require.Zero(t, time.Since(began))

		all.Wait()
		require.NoError(t, c.send(t.Context(), selfHosted, 0, 0))
		require.Empty(t, c.calls.byURL)
		require.Empty(t, c.calls.byServer)
	})
}

func TestPostponementGrowsWithTheOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowChat(t)
		var all sync.WaitGroup
		for i := range serverCalls {
			all.Go(func() { _ = c.send(t.Context(), selfHosted, i, time.Hour) })
		}
		synctest.Wait()

		for _, want := range []time.Duration{maxWait, 45 * time.Second, maxPostponement} {
			delay, _ := notifyq.RetryDelay(c.send(t.Context(), selfHosted, serverCalls, 0))
			require.Equal(t, want, delay)
			time.Sleep(90 * time.Second)
		}
		all.Wait()
	})
}

func TestABusyServerGetsNoErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, takes := range []time.Duration{20 * time.Millisecond, 300 * time.Millisecond, 900 * time.Millisecond} {
			require.Zero(t, newSlowChat(t).drain(t, 100, 3, takes), takes)
		}
	})
}

func TestAHealthyServerUsesAllSlotsButOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, slots := range []int{10, 50} {
			for _, takes := range []time.Duration{20 * time.Millisecond, 400 * time.Millisecond, 900 * time.Millisecond} {
				c := newSlowChat(t)
				began := time.Now()

				var taken atomic.Int32
				var all sync.WaitGroup
				for slot := range slots {
					all.Go(func() {
						for int(taken.Add(1)) <= 20*slots {
							assert.NoError(t, c.send(t.Context(), selfHosted, slot, takes))
						}
					})
				}

				all.Wait()
				require.LessOrEqual(t, time.Since(began), 25*takes, "%d slots", slots)
			}
		}
	})
}

func TestAServerGetsMoreThanFourCallsOnlyWhileItAnswers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowChat(t)
		require.Zero(t, c.drain(t, 10, 5, 400*time.Millisecond))
		time.Sleep(minStall)
		require.Equal(t, 10-serverCalls, c.drain(t, 10, 1, hang), "after a backlog")

		require.Zero(t, c.drain(t, 1, 5, 400*time.Millisecond))
		require.Equal(t, 10-serverCalls, c.drain(t, 10, 1, hang), "just after single messages")
	})
}

func TestAServerThatHangsDuringABacklogFreesASlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const takes = 400 * time.Millisecond
		c := newSlowChat(t)
		hangsAt := time.Now().Add(10*takes + takes/2)

		var freed atomic.Int32
		var all sync.WaitGroup
		for slot := range 10 {
			all.Go(func() {
				for time.Now().Before(hangsAt) {
					assert.NoError(t, c.send(t.Context(), selfHosted, slot, takes))
				}

				_ = c.send(t.Context(), selfHosted, slot, hang)
				if time.Since(hangsAt) < 2*minStall {
					freed.Add(1)
				}
			})
		}

		all.Wait()
		require.NotZero(t, freed.Load())
	})
}

func TestASlowServerIsPostponedOnlyUntilItResponds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowChat(t)
		require.Equal(t, 10-serverCalls, c.drain(t, 10, 1, 3*time.Second))

		time.Sleep(time.Minute)
		require.Zero(t, c.drain(t, 10, 5, 3*time.Second))

		require.Equal(t, 10-serverCalls, c.drain(t, 10, 1, hang))
		require.Equal(t, minStall, c.calls.byServer["127.0.0.1:8065"].stallAfter, "a timeout ends the allowance")

		require.Zero(t, c.drain(t, 1, 1, 3*time.Second))
		time.Sleep(rememberSlowFor)
		synctest.Wait()
		require.Empty(t, c.calls.byServer)
	})
}

func TestServersAreHostsAndPortsExceptTheSharedServices(t *testing.T) {
	t.Parallel()
	for hook, want := range map[string]string{
		discordHook:                        "",
		slackHook:                          "",
		teamsHook:                          "",
		"%":                                "",
		"https://Chat.Example./a":          "chat.example:443",
		"https://chat.example:443/b":       "chat.example:443",
		"https://discord.com.example:8065": "discord.com.example:8065",
	} {
		require.Equal(t, want, selfHostedServer(hook), hook)
	}
}

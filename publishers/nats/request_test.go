package nats

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/routing"
)

const (
	requestTopic  = "notifyq.forward.north.normal"
	requestStream = "notifyq_north"
)

// mixedRequest returns a request that a mixed relay is publishing, and a function that returns the cause of the relay's warning.
func mixedRequest(t *testing.T) (notifyq.Event, func() routing.Cause) {
	e := event()
	e.Topic = requestTopic

	monitor := routing.NewMonitor(discard())
	t.Cleanup(monitor.Begin(e.ID, e.AttemptedAt, e.Topic).End)
	return e, func() routing.Cause {
		for _, setting := range monitor.Settings() {
			return routing.Cause(setting.Misrouting.Cause)
		}
		return routing.None
	}
}

// startShop returns a server, and a publisher with the guide's settings whose login may publish only to the allowed subjects.
func startShop(t *testing.T, allowed []string, change ...func(*Config)) (*broker, *Publisher) {
	b := startBroker(t, func(o *server.Options) {
		permissions := &server.Permissions{Publish: &server.SubjectPermission{Allow: allowed}}
		o.Users = []*server.User{{Username: "test", Password: "pw"}, {Username: "relay", Password: "pw", Permissions: permissions}}
	})

	shop := func(c *Config) {
		c.Stream = testStream
		c.SubjectPrefix = "test."
	}
	return b, connect(t, "nats://relay:pw@"+b.srv.Addr().String(), append([]func(*Config){shop}, change...)...)
}

func (b *broker) createRequestStream() {
	b.createStream(jetstream.StreamConfig{Name: requestStream, Subjects: []string{"notifyq.forward.north.*"}})
}

func (b *broker) count(stream string) int {
	s, err := b.js.Stream(b.t.Context(), stream)
	require.NoError(b.t, err)
	return int(s.CachedInfo().State.Msgs)
}

func TestRoutesOfAMixedRelaysRequest(t *testing.T) {
	t.Parallel()
	everything := []string{">"}
	publishOnly := []string{"test.>", "notifyq.>"}
	plain := func(c *Config) {
		*c = Config{URL: c.URL, Options: c.Options, AckTimeout: c.AckTimeout, Logger: c.Logger}
	}
	noPrefix := func(c *Config) { c.SubjectPrefix = "" }
	oneSubject := func(c *Config) { c.Subject = func(notifyq.Event) string { return "all" } }
	special := func(c *Config) {
		c.Subject = func(e notifyq.Event) string { return strings.Replace(e.Topic, "forward", "staging", 1) }
	}

	own := (*broker).createRequestStream
	none := func(*broker) {}
	wildcard := func(b *broker) {
		b.createStream(jetstream.StreamConfig{Name: testStream, Subjects: []string{"test.>", "notifyq.>"}})
	}

	for name, c := range map[string]struct {
		allowed []string
		config  func(*Config)
		streams func(*broker)
		want    routing.Cause
	}{
		"own stream":                       {everything, nil, own, routing.None},
		"own stream, without a prefix":     {everything, noPrefix, own, routing.None},
		"own stream, plain":                {everything, plain, own, routing.None},
		"own stream, one subject":          {everything, oneSubject, own, routing.None},
		"own stream, no API":               {[]string{"test.>", "notifyq.forward.>"}, nil, own, routing.None},
		"own stream, no API, plain":        {[]string{"notifyq.forward.>"}, plain, own, routing.None},
		"own stream, a special rule":       {everything, special, own, routing.Renamed},
		"own stream, forbidden":            {[]string{"test.>", "$JS.API.>"}, nil, own, routing.Forbidden},
		"own stream, forbidden and no API": {[]string{"test.>"}, nil, own, routing.Forbidden},
		"no stream":                        {everything, nil, none, routing.Missing},
		"no stream, no API":                {publishOnly, nil, none, routing.Missing},
		"wildcard":                         {everything, nil, wildcard, routing.Wildcard},
		"wildcard, without a prefix":       {everything, noPrefix, wildcard, routing.Wildcard},
		"wildcard, plain":                  {everything, plain, wildcard, routing.Wildcard},
		"wildcard, no API":                 {publishOnly, nil, wildcard, routing.Wildcard},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, p := startShop(t, c.allowed, func(cfg *Config) {
				if c.config != nil {
					c.config(cfg)
				}
			})
			c.streams(b)

			e, warning := mixedRequest(t)
			require.NoError(t, publish(t, p, e))
			require.Eventually(t, func() bool { return warning() == c.want }, patience, time.Millisecond)
			if c.want == routing.None {
				require.Never(t, func() bool { return warning() != routing.None }, silence, time.Millisecond)
				require.Equal(t, 1, b.count(requestStream))
				b.requireStored()
				return
			}

			b.requireStored(e)
			require.Equal(t, p.cfg.SubjectPrefix+p.cfg.Subject(e), b.stored(0)[0].Subject)
		})
	}
}

func TestRequestThatAWrapperRenamedKeepsItsRoute(t *testing.T) {
	t.Parallel()
	b, p := startShop(t, []string{">"})
	b.createRequestStream()

	e, warning := mixedRequest(t)
	e.Topic = "staging." + e.Topic
	require.NoError(t, publish(t, p, e))
	require.Equal(t, routing.Renamed, warning())
	b.requireStored(e)
}

func TestDeletedRequestStreamIsNoticed(t *testing.T) {
	t.Parallel()
	b, p := startShop(t, []string{">"})
	b.createRequestStream()

	first, _ := mixedRequest(t)
	require.NoError(t, publish(t, p, first))
	require.NoError(t, b.js.DeleteStream(t.Context(), requestStream))

	second, warning := mixedRequest(t)
	publishSoon(t, p, second)
	require.Equal(t, routing.Missing, warning())
	b.requireStored(second)
}

func TestSilentRequestStreamIsNotTakenForDeleted(t *testing.T) {
	t.Parallel()
	_, p := startShop(t, []string{"test.>", "notifyq.>"})

	_, err := p.lookUpSubject(t.Context(), requestTopic, true)
	require.ErrorIs(t, err, errStreamDown)
}

func TestRequestWaitsForALookupWithoutAnAnswer(t *testing.T) {
	t.Parallel()
	b, p := startShop(t, []string{"test.>", "notifyq.>"})
	silent, err := b.conn.SubscribeSync(requestTopic)
	require.NoError(t, err)
	require.NoError(t, b.conn.Flush())

	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		_, _ = silent.NextMsg(patience)
	}()

	e, warning := mixedRequest(t)
	_, err = p.Start(ctx, e)
	requireClass(t, "not sent", err)
	require.Equal(t, routing.None, warning())
	b.requireStored()
}

func TestPlainSubscriberIsNoWildcardStream(t *testing.T) {
	t.Parallel()
	b, p := startShop(t, []string{"notifyq.>"}, func(c *Config) { c.AckTimeout = silence })
	_, err := b.conn.SubscribeSync("notifyq.>")
	require.NoError(t, err)
	require.NoError(t, b.conn.Flush())

	require.Eventually(t, func() bool {
		cause, err := p.lookUpWildcard(t.Context(), requestTopic, false)
		return err == nil && cause == routing.None
	}, patience, time.Millisecond)
}

func TestOtherEventsCauseNoLookup(t *testing.T) {
	t.Parallel()
	b, p := startShop(t, []string{">"})
	b.createRequestStream()

	e := event()
	e.Topic = requestTopic
	require.NoError(t, publish(t, p, e))
	require.EqualValues(t, 1, p.link.Load().conn.Stats().OutMsgs)
	b.requireStored(e)
}

func TestRefusedLookupIsNoServerError(t *testing.T) {
	t.Parallel()
	var failures atomic.Int32
	b, p := startShop(t, []string{"test.>", "notifyq.forward.>"}, func(c *Config) {
		c.Options = append(c.Options, natsgo.ErrorHandler(func(*natsgo.Conn, *natsgo.Subscription, error) { failures.Add(1) }))
	})
	b.createRequestStream()

	e, _ := mixedRequest(t)
	require.NoError(t, publish(t, p, e))
	require.Never(t, func() bool { return failures.Load() > 0 }, silence, time.Millisecond)
}

func TestSilentAPIDoesNotHoldARequestThatHasOnlyOneRoute(t *testing.T) {
	t.Parallel()
	b, p := startShop(t, []string{"notifyq.>"}, func(c *Config) {
		c.Stream = ""
		c.SubjectPrefix = ""
	})
	b.createRequestStream()
	p.wildcards = routing.NewFinder(func(context.Context, string, bool) (routing.Cause, error) {
		<-t.Context().Done()
		return routing.None, context.DeadlineExceeded
	})

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()

	e, _ := mixedRequest(t)
	pending, err := p.Start(ctx, e)
	require.NoError(t, err)
	require.NoError(t, pending.Wait(ctx))
	require.Equal(t, 1, b.count(requestStream))
}

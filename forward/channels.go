package forward

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/spelling"
)

var builtInChannels = []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, notifyq.ChannelPush}

// channelList is a cached result of knownChannels or sentChannels.
type channelList struct {
	names  []notifyq.Channel
	readAt time.Time
}

func (l *channelList) isFresh() bool { return l != nil && time.Since(l.readAt) < workersCacheTime }

func appendChannels(channels []notifyq.Channel, names []string) []notifyq.Channel {
	channels = slices.Clip(channels) // other calls may share the array
	for _, name := range names {
		channels = append(channels, notifyq.Channel(name))
	}
	return channels
}

// knownChannels returns the channels that the names in a batch may stand for. It reads the database only if a name is not spelled
// exactly like a built-in channel, or like one that it has just read.
func (r *Receiver) knownChannels(ctx context.Context, batch []received) ([]notifyq.Channel, error) {
	if len(r.cfg.Channels) > 0 {
		return r.cfg.Channels, nil
	}

	known := builtInChannels
	if last := r.lastChannels.Load(); last.isFresh() {
		known = last.names
	}
	hasOther := func(item received) bool { return checkChannels(&item.Notification, known) != nil }
	if !slices.ContainsFunc(batch, hasOther) {
		return known, nil
	}

	names, err := r.base.KnownChannels(ctx)
	if err != nil {
		return nil, err
	}

	sent, err := r.sentChannels(ctx)
	if err != nil {
		return nil, err
	}

	found := appendChannels(slices.Concat(builtInChannels, sent), names)
	r.lastChannels.Store(&channelList{names: found, readAt: time.Now()})
	return found, nil
}

// sentChannels keeps an application's own channel "email" from becoming EMAIL while its workers restart.
func (r *Receiver) sentChannels(ctx context.Context) ([]notifyq.Channel, error) {
	if last := r.lastSent.Load(); last.isFresh() {
		return last.names, nil
	}

	names, err := r.base.Store.SentChannels(ctx, r.base.Pool)
	if err != nil {
		return nil, action.DatabaseError("read channels", err)
	}

	sent := appendChannels(nil, names)
	r.lastSent.Store(&channelList{names: sent, readAt: time.Now()})
	return sent, nil
}

// matchChannels returns n with the known spellings of its channels, by the rule of the SQL function resolve_recipient. The channels
// of the job that has its key count as known, so that a repeated request keeps its fingerprint.
func matchChannels(n notifyq.Notification, known []notifyq.Channel, state *store.ForwardedState) notifyq.Notification {
	known = appendChannels(known, state.Channels)

	n.Channel = spelling.Word(string(n.Channel), known)
	if n.Fallback != nil {
		fallback := *n.Fallback // the request may be tried again
		fallback.Channel = spelling.Word(string(fallback.Channel), known)
		n.Fallback = &fallback
	}
	return n
}

// checkChannels accepts any channel if allowed is empty.
func checkChannels(n *notifyq.Notification, allowed []notifyq.Channel) error {
	switch {
	case len(allowed) == 0:
		return nil
	case !slices.Contains(allowed, n.Channel):
		return invalid("Channel", fmt.Sprint("must be one of ", allowed))
	case n.Fallback != nil && !slices.Contains(allowed, n.Fallback.Channel):
		return invalid("Fallback.Channel", fmt.Sprint("must be one of ", allowed))
	}
	return nil
}

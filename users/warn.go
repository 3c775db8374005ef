package users

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/settingdiff"
	"github.com/notifyq/notifyq/internal/base/suggest"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	logWarningsEvery  = time.Hour
	maxLoggedWarnings = 100 // in that time
	// maxChannelWarnings limits the warnings of one call.
	maxChannelWarnings = 3
	// maxGaps limits the gaps that Result.Warning describes.
	maxGaps = 10
)

// loggedWarnings keeps a mistake in a frequent call from flooding the log.
type loggedWarnings struct {
	mu    sync.Mutex
	texts []string
	since time.Time
}

func (l *loggedWarnings) tryRecord(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if time.Since(l.since) > logWarningsEvery {
		l.texts = nil
		l.since = time.Now()
	}

	if len(l.texts) == maxLoggedWarnings || slices.Contains(l.texts, text) {
		return false
	}

	l.texts = append(l.texts, text)
	return true
}

// warn logs a probable mistake, and passes it to notifyq.Client.WithWarnings.
func (c *Client) warn(ctx context.Context, action, text string) {
	warn.CollectorOf(ctx).Add(text)
	if c.logged.tryRecord(text) {
		c.log.WarnContext(ctx, "operation.warning", "action", action, "warning", text)
	}
}

// warnAlways is like warn for a lost value, which the limit on logged warnings must not hide.
func (c *Client) warnAlways(ctx context.Context, action, text string) {
	warn.CollectorOf(ctx).Add(text)
	c.log.WarnContext(ctx, "operation.warning", "action", action, "warning", text)
}

// warnOfURL only warns of a suspicious Config.URL, because the handler can be mounted below any prefix.
func (c *Client) warnOfURL(ctx context.Context, action string) {
	const format = "Config.URL or PUBLIC_URL ends in %s, but links add %s to it, so they probably lead nowhere. Remove %[1]s."

	for _, path := range []string{"/me", "/me/page"} {
		if strings.HasSuffix(c.cfg.URL, path) {
			c.warn(ctx, action, fmt.Sprintf(format, path, pagePath))
		}
	}
}

// warnOfWaits checks the stored categories' quiet hours and digests against backlog limits and expiries.
func (c *Client) warnOfWaits(ctx context.Context, action string, names ...string) {
	if len(names) == 0 {
		return
	}
	if !c.inCallerTx() { // a timeout would end the caller's transaction
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timing.WarningTimeout+c.base.Margins.Warning)
		defer cancel()
	}

	// The savepoint keeps a failure, such as a missing privilege, from ending the caller's transaction.
	var found []string
	err := c.atomically(ctx, action, func(q store.Querier) (err error) {
		found, err = diagnose.Reader{Store: c.store}.WaitWarnings(ctx, q, diagnose.Waits{Categories: names})
		return err
	})
	if err != nil {
		c.log.DebugContext(ctx, "operation.check_failed", "action", action, "error", err)
	}

	for _, text := range found {
		c.warn(ctx, action, text)
	}
}

var standardChannels = []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, notifyq.ChannelPush, Inbox}

// warnOfChannels names the channels in a field that no worker serves. Standard names cost no query, and Health reports their jobs.
func (c *Client) warnOfChannels(ctx context.Context, action, field string, channels ...notifyq.Channel) {
	known := slices.Concat(standardChannels, c.channels)
	isKnown := func(channel notifyq.Channel) bool { return channel == "" || len(coveredChannels(channel, known)) > 0 }

	slices.Sort(channels)
	channels = slices.DeleteFunc(slices.Compact(channels), isKnown)
	if len(channels) == 0 {
		return
	}

	// Skip the query in a caller's transaction, which may hold the pool's last connection.
	if !c.inCallerTx() {
		for _, name := range c.base.ServedChannels(ctx) {
			known = append(known, notifyq.Channel(name))
		}
	}

	channels = slices.DeleteFunc(channels, isKnown)
	for _, channel := range channels[:min(len(channels), maxChannelWarnings)] {
		if len(known) > len(standardChannels) {
			text := fmt.Sprintf("No worker serves the channel %q in %s.", channel, field)
			c.warn(ctx, action, text+didYouMean(channel, known))
			continue
		}

		// Without workers, any name may be right, except a standard one in the wrong case.
		base, rest, _ := strings.Cut(string(channel), ".")
		upper := strings.ToUpper(base)
		if upper != base && slices.Contains(standardChannels, notifyq.Channel(upper)) {
			meant := strings.TrimSuffix(upper+"."+rest, ".")
			c.warn(ctx, action, fmt.Sprintf("The channel %q in %s has the wrong case. Did you mean %q?", channel, field, meant))
		}
	}
}

func (c *Client) warnOfAddresses(ctx context.Context, users []User) {
	var channels []notifyq.Channel
	for i := range users {
		channels = slices.AppendSeq(channels, maps.Keys(users[i].Addresses))
	}
	c.warnOfChannels(ctx, "put users", "Addresses", channels...)
}

// warnOfRemovedFields names no user and no value, because they are personal.
func (c *Client) warnOfRemovedFields(ctx context.Context, rows []*userRow) {
	var fields []string
	for _, row := range rows {
		fields = append(fields, row.removed...)
	}

	slices.Sort(fields)
	if fields != nil {
		c.warn(ctx, "put users", settingdiff.Warning("a stored user", slices.Compact(fields)))
	}
}

// warnOfExtra names the entries of Notice.Extra that no job or inbox item of the category can use.
func (c *Client) warnOfExtra(ctx context.Context, n *Notice, cat *Category) {
	if len(n.Extra) == 0 || len(cat.Via) == 0 {
		return
	}

	used := cat.channelNames()
	for _, key := range slices.Sorted(maps.Keys(n.Extra)) {
		if cat.viaFor(key) == nil && len(coveredChannels(key, used)) == 0 {
			text := fmt.Sprintf("Extra[%s] is ignored, because the category %q has no such channel.", key, n.Category)
			c.warn(ctx, "notify", text+didYouMean(key, used))
		} else if !slices.Contains(used, key) {
			c.warnOfChannels(ctx, "notify", "Extra", key) // a misspelled subchannel
		}
	}
}

// warnOfDevices names the channels of devices that a category with PUSH misses, such as IOS instead of PUSH.ios.
func (c *Client) warnOfDevices(ctx context.Context, f *fanOut) {
	if f.category.viaFor(notifyq.ChannelPush) == nil {
		return
	}

	var missed []notifyq.Channel
	for _, user := range f.knownUsers {
		if user.replayed {
			continue
		}

		for _, k := range user.contacts {
			if k.device && f.category.viaFor(k.channel) == nil && !slices.Contains(missed, k.channel) {
				missed = append(missed, k.channel)
			}
		}
	}

	slices.Sort(missed)
	for _, channel := range missed[:min(len(missed), maxChannelWarnings)] {
		c.warn(ctx, "notify", fmt.Sprintf("The category %q skips devices on %q, because PUSH does not cover that channel. "+
			"Add it to the category, or register the devices on a subchannel such as PUSH.ios.", f.notice.Category, channel))
	}
}

func didYouMean(channel notifyq.Channel, known []notifyq.Channel) string {
	if meant := closestChannel(channel, known); meant != "" {
		return fmt.Sprintf(" Did you mean %q?", meant)
	}
	return ""
}

// closestChannel returns the known or standard name that channel is probably a misspelling of, or "".
func closestChannel(channel notifyq.Channel, known []notifyq.Channel) string {
	var names []string
	for _, name := range slices.Concat(known, standardChannels) {
		names = append(names, string(name))
	}

	if meant := suggest.Closest(string(channel), names); meant != string(channel) {
		return meant
	}
	return ""
}

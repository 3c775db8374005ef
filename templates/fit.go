package templates

import (
	"errors"
	"maps"
	"slices"
	"sort"
	"strings"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/wire/chathook"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const unlimited = size.Unlimited

// limitsOf returns the limits of a message. A vendor's member reveals them if neither the file nor the channel does.
func (j *job) limitsOf(f *file, m members) size.Format {
	base := baseOf(string(j.channel))
	named := size.ByName[base]
	if f != nil && f.limits != "" {
		named = f.limits
	}

	mayBeChat := named == "" || named == size.Slack || named == size.Telegram
	switch {
	case mayBeChat && chathook.URL(m["subscription"]) != "": // one file may serve several chats
		return size.OfSubscription(m["subscription"])
	case named != "":
		return named
	case m["slack"] != nil:
		return size.Slack
	case m["telegram"] != nil, base == "chat":
		return size.Telegram
	case m.hasPushMember():
		return size.Push
	}

	return unlimited
}

func (m members) hasPushMember() bool {
	return m["subscription"] != nil || m["fcm"] != nil || m["apns"] != nil || m["webpush"] != nil
}

// measure counts the unsubscribe link that the worker will insert in kept members.
func (j *job) measure(limits size.Format, m members) []size.Excess {
	if limits == unlimited {
		return nil
	}
	return size.Check(limits, optout.Fill(m.encode(), j.link.String()))
}

// ellipsisOf returns the text that ends a shortened variable. One "…" would double the price of an SMS.
func ellipsisOf(limits size.Format) string {
	if limits == size.SMS {
		return "..."
	}
	return "…"
}

// cut is size.Excerpt for text that may contain the stand-in for an unsubscribe link.
func cut(s string, n int, m markup, ellipsis string) string {
	if m == commonMark {
		return cutCommonMark(s, n, ellipsis)
	}

	shorter := size.Excerpt
	if strings.Contains(s, noLink) || strings.Contains(s, unfilled) { // the loop below needs a prefix
		shorter = size.Cut
	}

	short := shorter(s, n, size.Markup(m), ellipsis)
	end := commonPrefix(s, short)
	for _, standIn := range []string{noLink, unfilled} {
		from := max(end-len(standIn)+1, 0)
		if i := strings.Index(s[from:], standIn); i >= 0 && from+i < end {
			return s[:from+i] + short[end:]
		}
	}
	return short
}

// commonPrefix returns the length of the whole characters with which a and b start.
func commonPrefix(a, b string) int {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}

	for n > 0 && n < len(a) && !utf8.RuneStart(a[n]) {
		n--
	}
	return n
}

// A variable is text that is not the template's own.
type variable struct {
	kind   variableKind
	length int    // in characters, before it was shortened
	in     string // the part or JSON string that contains it
}

type variableKind int

const (
	shownText variableKind = 1 << iota
	pushData               // a program may depend on it
	listText               // all that a range printed
	wholeLink              // it is kept or removed
	fixedText              // a number, or a piece of a URL
)

// lengths are the most characters that variables may have.
type lengths struct {
	step                // for all variables of its kinds
	byIndex map[int]int // in the order of printing
}

func (l lengths) of(index int, v variable) int {
	if n, ok := l.byIndex[index]; ok {
		return n
	}

	switch {
	case v.kind&l.kinds == 0:
		return v.length
	case v.kind&(wholeLink|listText) != 0:
		return max(l.least, longLink)
	}
	return l.least
}

// A step shortens some kinds of variables, but not below a length.
type step struct {
	kinds variableKind
	least int
}

const (
	// readableLength is what a digest keeps of each variable. It would rather omit items than cut more.
	readableLength = 100
	longLink       = 500
	// shortLength is what a single message keeps of each variable if readableLength is too much.
	shortLength = 30

	// itemText is what is shortened in the items of a digest.
	itemText = shownText | listText | wholeLink
)

// allSteps are ordered by the harm that they do. Names, codes, amounts and ordinary links are shorter than their limits.
var (
	allSteps = []step{
		{kinds: shownText, least: readableLength},
		{kinds: shownText | pushData, least: readableLength},
		{kinds: listText, least: 0},
		{kinds: shownText | pushData, least: shortLength},
		{kinds: wholeLink, least: longLink},
	}
	digestSteps = allSteps[:2]
	// A Slack header or button can be too short for an ordinary link, or for 30 escaped characters.
	slackSteps = append(slices.Clip(allSteps), step{kinds: shownText | wholeLink, least: 0})
)

// fit renders a file, and shortens its longest variables until the message fits with the kept members. If it cannot, it returns
// the whole message and the first limit that this breaks.
func (j *job) fit(f *file, v *view, kept members, steps []step) (members, *size.Excess, error) {
	whole, err := j.run(f, f.parts, v, lengths{})
	if err != nil && f.wasText && !errors.Is(err, errTooLarge) {
		if bare, bareErr := j.run(f, f.bare, v, lengths{}); bareErr == nil {
			j.add(note{text: err.Error(), refused: true})
			return bare.members, nil, nil
		}
	}
	if err != nil {
		return nil, nil, err
	}

	limits := j.limitsOf(f, whole.with(kept))
	broken := j.measure(limits, whole.with(kept))
	if len(broken) == 0 {
		return j.cheapest(f, limits, whole.members, kept), nil, nil
	}
	if j.sensitive || j.probing {
		return whole.members, &broken[0], nil
	}

	alone := len(steps) == len(allSteps)
	if alone && limits == size.Slack {
		steps = slackSteps
	}

	try := func(byIndex map[int]int) (draft, []size.Excess) {
		d, err := j.run(f, f.parts, v, lengths{byIndex: byIndex})
		if err != nil {
			return whole, broken
		}

		if limits == size.Slack {
			d.members = fewerBlocks(d.members, alone)
		}

		if left := j.measure(limits, d.with(kept)); len(left) > 0 {
			return d, left
		}

		return d, j.overflow(f, limits, d.members, kept)
	}

	d, left := j.chooseLengths(steps, try)
	if len(left) > 0 && len(j.measure(limits, d.with(kept))) > 0 { // an SMS may still fit with its own punctuation
		return whole.members, &broken[0], nil
	}

	j.shortened(broken[0])
	return j.cheapest(f, limits, d.members, kept), nil, nil
}

// A trial renders a message with the given lengths, and measures it.
type trial func(byIndex map[int]int) (draft, []size.Excess)

// chooseLengths tries j.known, and otherwise searches for lengths and sets j.chosen. It returns the outcome of the last trial.
func (j *job) chooseLengths(steps []step, try trial) (draft, []size.Excess) {
	if j.known != nil {
		if d, left := try(j.known); len(left) == 0 {
			return d, nil
		}
	}

	d, left, chosen := apply(steps, map[int]int{}, try)

	// The text that was cut before a link was omitted may fit now.
	omittedLinks := maps.Clone(chosen)
	maps.DeleteFunc(omittedLinks, func(i, n int) bool {
		return d.variables[i].kind != wholeLink || d.variables[i].length <= n
	})
	if len(left) == 0 && len(omittedLinks) > 0 {
		d, left, chosen = apply(steps, omittedLinks, try)
	}

	j.chosen = chosen
	return d, left
}

// apply takes steps until the message fits.
func apply(steps []step, chosen map[int]int, try trial) (draft, []size.Excess, map[int]int) {
	isCount := func(e size.Excess) bool { return e.Texts == nil } // shorter texts do not change it

	d, left := try(chosen)
	for _, s := range steps {
		if len(left) == 0 || slices.ContainsFunc(left, isCount) {
			break
		}

		chosen = s.search(d.variables, left, chosen, try)
		d, left = try(chosen)
	}
	return d, left, chosen
}

func (j *job) shortened(reason size.Excess) {
	if j.sensitive {
		j.cutSubject = &reason
	}
	// Check repeats the sample, which can make any digest too long.
	j.add(note{text: "the message was shortened, because " + reason.Field + " " + reason.Rule, normalInDigest: true})
}

// longest returns the greatest length at which a digest's variables fit, but at least readableLength.
func longest(fits func(n int) bool) int {
	if !fits(readableLength) {
		return readableLength
	}
	return readableLength + sort.Search(size.SlackCharacters, func(n int) bool { return !fits(readableLength + n + 1) })
}

func (s step) canShorten(v variable) bool {
	return v.kind&s.kinds != 0 && v.length > s.least
}

// search returns the greatest lengths that remove the excesses, or else the least ones. It bisects for all excesses at once, so
// that their number does not multiply the renderings.
func (s step) search(all []variable, broken []size.Excess, chosen map[int]int, try trial) map[int]int {
	type bounds struct {
		indexes []int
		fits    int
		tooLong int
		next    int
	}

	byField := map[string]*bounds{}
	for _, e := range broken {
		b := &bounds{fits: s.least, next: s.least} // if the least is too long, one trial shows it
		for i, v := range all {
			if s.canShorten(v) && slices.Contains(e.Texts, v.in) {
				b.indexes = append(b.indexes, i)
				b.tooLong = max(b.tooLong, v.length)
			}
		}
		byField[e.Field] = b
	}

	for {
		tried := maps.Clone(chosen)
		done := true
		for _, b := range byField {
			done = done && b.tooLong-b.fits <= 1
			for _, i := range b.indexes {
				current := lengths{byIndex: tried}.of(i, all[i])
				tried[i] = min(current, b.next)
			}
		}

		if done {
			return tried
		}

		_, left := try(tried)
		for field, b := range byField {
			if slices.ContainsFunc(left, func(e size.Excess) bool { return e.Field == field }) {
				b.tooLong = b.next
			} else {
				b.fits = b.next
			}
			b.next = (b.fits + b.tooLong) / 2
		}
	}
}

// fewerBlocks removes the dividers of a Slack message that has too many blocks. With omit, it then removes other blocks, but
// not the last, which may have a closing link.
func fewerBlocks(m members, omit bool) members {
	blocks := blocksOf(m)
	if len(blocks) <= size.SlackBlocks {
		return m
	}

	blocks = slices.DeleteFunc(blocks, func(block []byte) bool { return text(membersOf(block)["type"]) == "divider" })
	if omit && len(blocks) > size.SlackBlocks {
		ellipsis := []byte(`{"type":"section","text":{"type":"plain_text","text":"…"}}`)
		blocks = slices.Replace(blocks, size.SlackBlocks-2, len(blocks)-1, ellipsis)
	}

	return m.with(members{"slack": members{"blocks": array(blocks)}.encode()})
}

func blocksOf(m members) [][]byte {
	var blocks [][]byte
	for _, block := range strictjson.Elements(membersOf(m["slack"])["blocks"]) {
		blocks = append(blocks, block)
	}
	return blocks
}

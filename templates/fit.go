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

// measure returns the limits that m breaks. It counts the unsubscribe link that the worker will insert in kept members.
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
	if strings.Contains(s, noLink) || strings.Contains(s, unfilledLink) { // the loop below needs a prefix
		shorter = size.Cut
	}

	short := shorter(s, n, size.Markup(m), ellipsis)
	end := commonPrefix(s, short)

	// If the cut went through a stand-in, remove all of it. A part would not be replaced later, and would reach the reader.
	for _, standIn := range []string{noLink, unfilledLink} {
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
	kind      variableKind
	length    int    // in characters, before it was shortened
	container string // the part or JSON string that contains it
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

func (l lengths) limitFor(index int, v variable) int {
	if n, ok := l.byIndex[index]; ok {
		return n
	}

	switch {
	case v.kind&l.kinds == 0:
		return v.length
	case v.kind&(wholeLink|listText) != 0:
		return max(l.minLength, longLink)
	}
	return l.minLength
}

// A step shortens some kinds of variables, but not below a length.
type step struct {
	kinds     variableKind
	minLength int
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
		{kinds: shownText, minLength: readableLength},
		{kinds: shownText | pushData, minLength: readableLength},
		{kinds: listText, minLength: 0},
		{kinds: shownText | pushData, minLength: shortLength},
		{kinds: wholeLink, minLength: longLink},
	}
	digestSteps = allSteps[:2]
	// A Slack header or button can be too short for an ordinary link, or for 30 escaped characters.
	slackSteps = append(slices.Clip(allSteps), step{kinds: shownText | wholeLink, minLength: 0})
)

// fit renders a file, and shortens its longest variables until the message fits with the kept members. If it cannot,
// it returns the whole message and the first limit that this breaks.
func (j *job) fit(f *file, v *view, kept members, steps []step) (members, *size.Excess, error) {
	// Render in full first. If the file's HTML was once sent as text, a stored job may lack the layout's variables. Such a
	// job is sent without the layout, and the note makes scheduling refuse new ones.
	whole, err := j.runFile(f, f.parts, v, lengths{})
	if err != nil && f.wasText && !errors.Is(err, errTooLarge) {
		if bare, bareErr := j.runFile(f, f.bareParts, v, lengths{}); bareErr == nil {
			j.addNote(note{text: err.Error(), refused: true})
			return bare.members, nil, nil
		}
	}
	if err != nil {
		return nil, nil, err
	}

	complete := whole.with(kept)
	limits := j.limitsOf(f, complete)
	excesses := j.measure(limits, complete)
	if len(excesses) == 0 {
		return j.straightenIfFits(f, limits, whole.members, kept), nil, nil
	}

	// These messages are never shortened. The caller decides what to do about the excess.
	if j.sensitive || j.probing {
		return whole.members, &excesses[0], nil
	}

	// Only a single message is given allSteps. It may lose more than a digest, which has other formats to fall back on.
	isSingleMessage := len(steps) == len(allSteps)
	if isSingleMessage && limits == size.Slack {
		steps = slackSteps
	}

	// Each trial renders the file again. One that fails counts as too long.
	try := func(byIndex map[int]int) (draft, []size.Excess) {
		d, err := j.runFile(f, f.parts, v, lengths{byIndex: byIndex})
		if err != nil {
			return whole, excesses
		}

		if limits == size.Slack {
			d.members = fewerBlocks(d.members, isSingleMessage)
		}

		if remaining := j.measure(limits, d.with(kept)); len(remaining) > 0 {
			return d, remaining
		}

		return d, j.straightenedExcesses(f, limits, d.members, kept)
	}

	d, remaining := j.chooseLengths(steps, try)

	// Measure again before giving up. An SMS that is too long only when straightened still fits with its own punctuation.
	if len(remaining) > 0 && len(j.measure(limits, d.with(kept))) > 0 {
		return whole.members, &excesses[0], nil
	}

	j.noteShortened(excesses[0])
	return j.straightenIfFits(f, limits, d.members, kept), nil, nil
}

// A trial renders a message with the given lengths, and measures it.
type trial func(byIndex map[int]int) (draft, []size.Excess)

// chooseLengths tries j.cachedLengths, and otherwise searches for lengths and sets j.chosenLengths. It returns the outcome
// of the last trial.
func (j *job) chooseLengths(steps []step, try trial) (draft, []size.Excess) {
	if j.cachedLengths != nil {
		if d, remaining := try(j.cachedLengths); len(remaining) == 0 {
			return d, nil
		}
	}

	d, remaining, chosen := applySteps(steps, map[int]int{}, try)

	// Links are omitted last, which can free room for text that earlier steps have cut. Search again, starting without those
	// links.
	omittedLinks := maps.Clone(chosen)
	maps.DeleteFunc(omittedLinks, func(i, n int) bool {
		return d.variables[i].kind != wholeLink || d.variables[i].length <= n
	})
	if len(remaining) == 0 && len(omittedLinks) > 0 {
		d, remaining, chosen = applySteps(steps, omittedLinks, try)
	}

	j.chosenLengths = chosen
	return d, remaining
}

// applySteps takes steps until the message fits. It returns the last draft, the limits that it still breaks, and its lengths.
func applySteps(steps []step, initial map[int]int, try trial) (d draft, remaining []size.Excess, chosen map[int]int) {
	// Shorter texts do not help with a limit such as the number of blocks.
	isCount := func(e size.Excess) bool { return e.Texts == nil }

	chosen = initial
	d, remaining = try(chosen)
	for _, s := range steps {
		if len(remaining) == 0 || slices.ContainsFunc(remaining, isCount) {
			break
		}

		chosen = s.searchLengths(d.variables, remaining, chosen, try)
		d, remaining = try(chosen)
	}
	return d, remaining, chosen
}

func (j *job) noteShortened(reason size.Excess) {
	if j.sensitive {
		j.cutSubject = &reason
	}
	// Check repeats the sample, which can make any digest too long.
	j.addNote(note{text: "the message was shortened, because " + reason.Field + " " + reason.Rule, normalInDigest: true})
}

// longestFitting returns the greatest length at which a digest's variables fit, but at least readableLength.
func longestFitting(fits func(n int) bool) int {
	if !fits(readableLength) {
		return readableLength
	}
	return readableLength + sort.Search(size.SlackCharacters, func(n int) bool { return !fits(readableLength + n + 1) })
}

func (s step) canShorten(v variable) bool {
	return v.kind&s.kinds != 0 && v.length > s.minLength
}

// searchLengths returns the greatest lengths that remove the excesses, or else the least ones. It bisects for all excesses at once,
// so that their number does not multiply the renderings.
//
// For example, a text has variables of 900 and 300 characters, and minLength is 100. The search limits both to 100. If that
// fits, it tries 500, and then 700 or 300. The longest variable thus loses its text first.
func (s step) searchLengths(printed []variable, excesses []size.Excess, chosen map[int]int, try trial) map[int]int {
	type bounds struct {
		indexes []int
		fits    int
		tooLong int
		next    int
	}

	// For each field that is too long, find the variables in it that this step can shorten.
	byField := map[string]*bounds{}
	for _, e := range excesses {
		b := &bounds{fits: s.minLength, next: s.minLength} // if the least is too long, one trial shows it
		for i, v := range printed {
			if s.canShorten(v) && slices.Contains(e.Texts, v.container) {
				b.indexes = append(b.indexes, i)
				b.tooLong = max(b.tooLong, v.length)
			}
		}
		byField[e.Field] = b
	}

	for {
		// A variable can count towards several fields, or have a length from an earlier step. The lowest length applies.
		tried := maps.Clone(chosen)
		done := true
		for _, b := range byField {
			done = done && b.tooLong-b.fits <= 1
			for _, i := range b.indexes {
				current := lengths{byIndex: tried}.limitFor(i, printed[i])
				tried[i] = min(current, b.next)
			}
		}

		if done {
			return tried
		}

		_, remaining := try(tried)
		for field, b := range byField {
			if slices.ContainsFunc(remaining, func(e size.Excess) bool { return e.Field == field }) {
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

	blocks = slices.DeleteFunc(blocks, func(block []byte) bool { return stringOf(membersOf(block)["type"]) == "divider" })
	if omit && len(blocks) > size.SlackBlocks {
		ellipsis := []byte(`{"type":"section","text":{"type":"plain_text","text":"…"}}`)
		blocks = slices.Replace(blocks, size.SlackBlocks-2, len(blocks)-1, ellipsis)
	}

	return m.with(members{"slack": members{"blocks": jsonArray(blocks)}.encode()})
}

func blocksOf(m members) [][]byte {
	var blocks [][]byte
	for _, block := range strictjson.Elements(membersOf(m["slack"])["blocks"]) {
		blocks = append(blocks, block)
	}
	return blocks
}

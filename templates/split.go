package templates

// This file divides the items of a digest that cannot be rendered as one message. The worker stores each part as a digest.

import (
	"slices"
	"sort"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// maxSearchedBytes keeps a split within the hook's timeout, because the search for parts renders each item about ten times.
const maxSearchedBytes = 1 << 20

// A splitter refers to items by their indexes in the digest.
type splitter struct {
	job    job // before any rendering
	digest *notifyq.Delivery
	sizes  []int // of each item's own message, if the digest is chosen
}

// parts returns the items of each message. Those that cannot be rendered form the last part, which will wait for its template.
func (s *splitter) parts() [][]uuid.UUID {
	ready, alone, waiting := s.classify()

	// A large digest is divided without a search. Each part is split again in its own attempt, if necessary.
	nextPart := s.longestPart
	if s.searchablePart(ready) < len(ready) {
		nextPart = s.searchablePart
		if len(ready) < len(s.digest.Items) { // the other items may be the only obstacle
			nextPart = func(items []int) int { return len(items) }
		}
	}

	var parts [][]uuid.UUID
	for len(ready) > 0 {
		n := nextPart(ready)
		parts = append(parts, s.ids(ready[:n]...))
		ready = ready[n:]
	}
	for _, i := range alone {
		parts = append(parts, s.ids(i))
	}
	if len(waiting) > 0 {
		parts = append(parts, s.ids(waiting...))
	}
	return parts
}

// classify renders each item. In ready, the items that are most likely to share a message are next to each other.
func (s *splitter) classify() (ready, alone, waiting []int) {
	s.sizes = make([]int, len(s.digest.Items))

	var kinds []string
	byKind := map[string][]int{}
	for i := range s.digest.Items {
		kind, needsOwnMessage, err := s.kindOf(i)
		if err != nil {
			waiting = append(waiting, i)
			continue
		}
		if needsOwnMessage {
			alone = append(alone, i)
			continue
		}

		if byKind[kind] == nil {
			kinds = append(kinds, kind)
		}
		byKind[kind] = append(byKind[kind], i)
	}

	for _, kind := range kinds {
		ready = append(ready, byKind[kind]...)
	}
	return ready, alone, waiting
}

func (s *splitter) kindOf(i int) (kind string, needsOwnMessage bool, err error) {
	stored, _ := parsePayload(s.digest.Items[i].Payload) // a plain item has no name
	if !s.job.isChosen() {
		// It is tried as a digest of two, because a broken template "digest" must not cause a message for each item.
		if _, err := s.render(i, i); err != nil {
			return "", false, err
		}
		return stored.name, false, nil
	}

	payload, err := s.render(i)
	if err != nil {
		return "", false, err
	}

	s.sizes[i] = len(payload)

	m := membersOf(payload)
	if m.hasCard() { // only their own template can join cards
		return stored.name, m.needsOwnMessage(), nil
	}
	return string(m.details().encode()), m.needsOwnMessage(), nil
}

// searchablePart returns how many leading items are within maxSearchedBytes. A larger item is a part of its own.
func (s *splitter) searchablePart(items []int) int {
	total := 0
	for n, i := range items {
		total += s.sizes[i]
		if total > maxSearchedBytes {
			return max(n, 1)
		}
	}
	return len(items)
}

// longestPart returns how many leading items form one message, and at least 1. It starts small, because parts usually are.
func (s *splitter) longestPart(items []int) int {
	fails := func(n int) bool {
		_, err := s.render(items[:n]...)
		return err != nil
	}

	// Double the part until it fails, and then bisect. If 2 and 4 items fit but 8 do not, the result is from 4 to 7.
	good := 1
	for good < len(items) {
		next := min(2*good, len(items))
		if fails(next) {
			return good + sort.Search(next-good-1, func(i int) bool { return fails(good + i + 1) })
		}
		good = next
	}
	return good
}

func (s *splitter) render(items ...int) ([]byte, error) {
	part := *s.digest
	part.Payload = []byte(`{}`)
	part.Items = nil
	for _, i := range slices.Sorted(slices.Values(items)) {
		part.Items = append(part.Items, s.digest.Items[i])
	}

	if _, err := s.job.prepareWithAnyBrand(&part, nil); err != nil {
		return nil, err
	}
	return part.Payload, nil
}

func (s *splitter) ids(items ...int) []uuid.UUID {
	ids := make([]uuid.UUID, len(items))
	for n, i := range items {
		ids[n] = s.digest.Items[i].ID
	}
	return ids
}

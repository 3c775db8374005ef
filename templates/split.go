package templates

// This file divides the items of a digest that cannot be rendered as one message. The worker stores each part as a digest.

import (
	"slices"
	"sort"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// A splitter refers to items by their indexes in the digest.
type splitter struct {
	job    job // before any rendering
	digest *notifyq.Delivery
}

// parts returns the items of each message. Those that cannot be rendered form the last part, which will wait for its template.
func (s *splitter) parts() [][]uuid.UUID {
	ready, alone, waiting := s.classify()

	var parts [][]uuid.UUID
	for len(ready) > 0 {
		n := s.longestPart(ready)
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
	var kinds []string
	byKind := map[string][]int{}
	for i := range s.digest.Items {
		kind, needsOwnMessage, err := s.kindOf(i)
		switch {
		case err != nil:
			waiting = append(waiting, i)
		case needsOwnMessage:
			alone = append(alone, i)
		default:
			if byKind[kind] == nil {
				kinds = append(kinds, kind)
			}
			byKind[kind] = append(byKind[kind], i)
		}
	}

	for _, kind := range kinds {
		ready = append(ready, byKind[kind]...)
	}
	return ready, alone, waiting
}

func (s *splitter) kindOf(i int) (kind string, needsOwnMessage bool, err error) {
	if !s.job.isChosen() {
		m, _ := parsePayload(s.digest.Items[i].Payload) // a plain item has no name
		_, err := s.render(i, i)                        // a broken template "digest" must not cause a message for each item
		return m.name, false, err
	}

	payload, err := s.render(i)
	if err != nil {
		return "", false, err
	}

	m := membersOf(payload)
	return string(m.details().encode()), m.needsOwnMessage(), nil
}

// longestPart returns how many leading items form one message, and at least 1. It starts small, because parts usually are.
func (s *splitter) longestPart(items []int) int {
	fails := func(n int) bool {
		_, err := s.render(items[:n]...)
		return err != nil
	}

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

	_, err := s.job.prepareInAnyLanguage(&part, nil)
	return part.Payload, err
}

func (s *splitter) ids(items ...int) []uuid.UUID {
	ids := make([]uuid.UUID, len(items))
	for n, i := range items {
		ids[n] = s.digest.Items[i].ID
	}
	return ids
}

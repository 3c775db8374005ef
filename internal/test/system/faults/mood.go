//go:build linux

package main

import (
	"encoding/binary"
	"hash/fnv"
	"sync"
)

// mood is a behavior of the provider or the webhook receiver for some of its calls.
type mood string

const (
	accepting mood = "accept"
	failing   mood = "fail transiently"
	refusing  mood = "reject permanently" // the provider only
	hanging   mood = "hang"
	babbling  mood = "accept with a malformed body"
	breaking  mood = "send malformed HTTP"
	slow      mood = "respond slowly"
	losing    mood = "accept and disconnect"
	late      mood = "accept and respond after the timeout"
	// turnedAway applies to calls during an incident and to poisoned jobs.
	turnedAway mood = "reject during an incident"
)

func providerMoods() []mood {
	return []mood{failing, refusing, hanging, babbling, breaking, slow, losing, late}
}

func receiverMoods() []mood {
	return []mood{failing, hanging, babbling, breaking, slow, losing, late}
}

const (
	// One call in everyNth misbehaves at any time. While a planned fault is active, affected calls out of 256 do.
	everyNth = 400
	affected = 77
)

// temper chooses each call's mood from the seed, the request number and the number of earlier calls.
type temper struct {
	seed  uint64
	moods []mood

	mu      sync.Mutex
	current map[mood]int // number of active faults for each mood
	even    bool         // only planned faults cause moods
}

func newTemper(seed uint64, moods []mood) *temper {
	return &temper{seed: seed, moods: moods, current: map[mood]int{}}
}

// take activates a mood until the returned function is called.
func (t *temper) take(m mood) (leave func()) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.current[m]++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.current[m]--
		if t.current[m] == 0 {
			delete(t.current, m)
		}
	}
}

// calm disables the random moods, leaving only those of the plan.
func (t *temper) calm() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.even = true
}

func (t *temper) isEven() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.even
}

func (t *temper) towards(wish uint64, times int) mood {
	draw := t.draw(wish, times)
	t.mu.Lock()
	defer t.mu.Unlock()

	for i, m := range t.moods {
		if t.current[m] > 0 && (draw>>(8*(i%6)))&0xff < affected {
			return m
		}
	}

	if !t.even && (draw>>20)%everyNth == 0 {
		return t.moods[draw%uint64(len(t.moods))]
	}
	return accepting
}

func (t *temper) draw(wish uint64, times int) uint64 {
	h := fnv.New64a()
	for _, part := range []uint64{wish, t.seed, uint64(times)} {
		_, _ = h.Write(binary.LittleEndian.AppendUint64(nil, part))
	}
	return mix(h.Sum64())
}

// mix spreads the entropy in a hash's low bits over all its bits.
func mix(x uint64) uint64 {
	x ^= x >> 33
	x *= 0xff51afd7ed558ccd
	x ^= x >> 33
	return x
}

//go:build linux

package main

import (
	"encoding/binary"
	"hash/fnv"
	"sync"
)

// mood is how the provider or the receiver treats some of its calls.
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
	// turnedAway is for everybody on a bad day, and for what is poisoned.
	turnedAway mood = "reject during an incident"
)

func providerMoods() []mood {
	return []mood{failing, refusing, hanging, babbling, breaking, slow, losing, late}
}

func receiverMoods() []mood { return []mood{failing, hanging, babbling, breaking, slow, losing, late} }

const (
	// everyNth call is treated so all the time, and so many of 256 while the plan says so.
	everyNth = 400
	affected = 77
)

// temper decides calls: in what mood, from the seed, the number of the wish that is called for, and how often it was before.
type temper struct {
	seed  uint64
	moods []mood

	mu      sync.Mutex
	current map[mood]int // how many faults of the plan want it now
	even    bool         // it has no other moods
}

func newTemper(seed uint64, moods []mood) *temper {
	return &temper{seed: seed, moods: moods, current: map[mood]int{}}
}

// take begins a mood that lasts until the function it returns is called.
func (t *temper) take(m mood) (leave func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current[m]++
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.current[m]--; t.current[m] == 0 {
			delete(t.current, m)
		}
	}
}

// calm leaves it no moods but those of the plan.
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

// mix spreads what a hash has in its low bits over all of them.
func mix(x uint64) uint64 {
	x ^= x >> 33
	x *= 0xff51afd7ed558ccd
	x ^= x >> 33
	return x
}

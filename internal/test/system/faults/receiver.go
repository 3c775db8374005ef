//go:build linux

package main

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// receiver is the mock webhook endpoint.
type receiver struct {
	url    string
	secret string
	server *http.Server
	temper *temper
	wish   func(job uuid.UUID) uint64

	mu       sync.Mutex
	events   map[uuid.UUID]*received
	repeats  int
	problems []string
}

// received is the receiver's record of an event.
type received struct {
	body  [8]byte // prefix of the body's hash
	times int
	taken bool // accepted, even if the response was lost
}

func newReceiver(ctx context.Context, seed uint64, wish func(job uuid.UUID) uint64) (*receiver, error) {
	r := &receiver{
		secret: "whsec_" + base64.StdEncoding.EncodeToString([]byte(strings.Repeat("fault", 6))),
		temper: newTemper(seed, receiverMoods()),
		wish:   wish,
		events: map[uuid.UUID]*received{},
	}

	var err error
	r.server, r.url, err = serve(ctx, anyPort, r)
	return r, err
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return // the sender was killed
	}

	text, err := notifyq.VerifyWebhook(request.Header, body, []string{r.secret}, time.Hour)
	id, parsed := uuid.Parse(text)
	if err != nil || parsed != nil {
		r.problem(fmt.Sprintf("webhook verification failed: %v", err))
		return
	}

	switch m := r.arrive(id, body); m {
	case failing:
		w.WriteHeader(http.StatusInternalServerError)
	case hanging:
		<-request.Context().Done()
	case breaking:
		babble(w)
	case losing:
		r.take(id)
		panic(http.ErrAbortHandler)
	case late:
		r.take(id)
		<-request.Context().Done()
	case babbling:
		r.take(id)
		_, _ = w.Write([]byte("\x00\xff garbage"))
	case slow:
		select {
		case <-time.After(webhookTimeout / 4):
		case <-request.Context().Done():
		}
		fallthrough
	default:
		r.take(id)
		w.WriteHeader(http.StatusNoContent)
	}
}

func (r *receiver) arrive(id uuid.UUID, body []byte) mood {
	hash := sha256.Sum256(body)
	sum := [8]byte(hash[:8])
	var about struct{ JobID uuid.UUID }
	_ = json.Unmarshal(body, &about)
	wish := r.wish(about.JobID)
	r.mu.Lock()
	defer r.mu.Unlock()

	e := r.events[id]
	switch {
	case e == nil:
		e = &received{body: sum}
		r.events[id] = e
	case e.body != sum:
		r.problems = append(r.problems, "event "+id.String()+" was received with two different bodies")
	case e.taken:
		r.repeats++
	}

	e.times++
	return r.temper.towards(wish, e.times)
}

func (r *receiver) take(id uuid.UUID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events[id].taken = true
}

func (r *receiver) problem(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = append(r.problems, text)
}

package main

import (
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/notifyq/notifyq"
)

// receiver is the customer's service. In other languages, a Standard Webhooks library verifies the requests.
type receiver struct {
	mu      sync.Mutex
	secret  string
	seen    map[string]bool // in production, store IDs in the transaction that handles the event
	handled chan struct{}
}

func (r *receiver) setSecret(secret string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.secret = secret
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, req.Body, 1<<20))
	if err != nil {
		http.Error(w, "too large", http.StatusRequestEntityTooLarge)
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	id, err := notifyq.VerifyWebhook(req.Header, body, []string{r.secret}, 0)
	if err != nil {
		http.Error(w, "unauthorized", http.StatusUnauthorized)
		return
	}
	if r.seen[id] {
		return // a duplicate also gets 200
	}

	r.seen[id] = true
	fmt.Printf("the customer verified %s\n", body)
	r.handled <- struct{}{}
}

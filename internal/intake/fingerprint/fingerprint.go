// Package fingerprint tells whether two requests under one idempotency key are the same. It is stored with each job, so what is
// hashed must never change for a request that old clients can send: a new field goes in only if it is set.
package fingerprint

import (
	"crypto/sha256"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// version is the first byte of what is hashed, so that another form can be told from this one.
const version = 1

// Add computes those of many jobs. It is the costly part of a large batch, and has nothing to wait for, so all processors share in it.
func Add(jobs []store.NewJob) {
	const share = 500
	var all sync.WaitGroup
	for part := range slices.Chunk(jobs, share) {
		all.Go(func() {
			for i := range part {
				part[i].Fingerprint = Of(&part[i])
			}
		})
	}
	all.Wait()
}

// Of is the fingerprint of a request: SHA-256 over a version byte and the request in canonical form. Its
// members are sorted, defaults are filled in, times are UTC microseconds, a delay is the delay, and the payload keeps
// its number literals while order of members, white space and escapes don't count. n has been checked.
func Of(n *store.NewJob) []byte {
	policy := "retry"
	if n.Park {
		policy = "park"
	}
	b := make([]byte, 0, 256+len(n.Payload))
	b = append(b, version)
	b = append(b, `{"channel":`...)
	b = appendQuoted(b, n.Channel)
	if n.SendAt.IsZero() {
		b = append(b, `,"delay":`...)
		b = strconv.AppendInt(b, n.Delay.Microseconds(), 10)
	}
	b = appendTime(b, `,"expiresAt":`, n.ExpiresAt)
	b = append(b, `,"maxAttempts":`...)
	b = strconv.AppendInt(b, int64(n.MaxAttempts), 10)
	b = append(b, `,"onAmbiguous":`...)
	b = appendQuoted(b, policy)
	b = append(b, `,"payload":`...)
	b = strictjson.AppendCanonical(b, n.Payload)
	b = append(b, `,"priority":`...)
	b = strconv.AppendInt(b, int64(n.Priority), 10)
	b = append(b, `,"recipient":`...)
	b = appendQuoted(b, n.Recipient)
	b = appendTime(b, `,"sendAt":`, n.SendAt)
	b = append(b, '}')
	sum := sha256.Sum256(b)
	return sum[:]
}

// Same tells whether the existing job under job's key was made by the same request. What a request leaves out is filled in from
// the settings of the client that it meets, and while a deployment rolls two clients have different ones. So what job left out
// counts as what the existing one got, whether or not that request had named it: job does not ask for anything else. Nor does it
// where the first release stored the recipient as it was given, and job's is the normal form of that.
func Same(existing *store.ExistingJob, job *store.NewJob) bool {
	if existing.Same(job.Fingerprint) {
		return true
	}
	as := *job
	if job.AttemptsLeftOut {
		as.MaxAttempts = existing.MaxAttempts
	}
	if job.ParkLeftOut {
		as.Park = existing.Park
	}
	if clean, _ := address.Clean(job.Channel, existing.Recipient); clean == job.Recipient {
		as.Recipient = existing.Recipient
	}
	if as.MaxAttempts == job.MaxAttempts && as.Park == job.Park && as.Recipient == job.Recipient {
		return false
	}
	return existing.Same(Of(&as))
}

// appendQuoted is strconv.AppendQuote, for less where there is nothing to escape.
func appendQuoted(b []byte, text string) []byte {
	for i := range len(text) {
		if c := text[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return strconv.AppendQuote(b, text)
		}
	}
	return append(append(append(b, '"'), text...), '"')
}

func appendTime(b []byte, name string, t time.Time) []byte {
	if t.IsZero() {
		return b
	}
	b = append(b, name...)
	return strconv.AppendInt(b, t.UnixMicro(), 10)
}

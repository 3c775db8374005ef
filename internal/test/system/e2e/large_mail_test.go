package e2e_test

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func invoice(content string) string {
	return `{"subject":"Invoice","text":"Attached","attachments":[{"name":"invoice.pdf","content":` + content + `}]}`
}

func randomFile(size int) string {
	file := make([]byte, size)
	_, _ = rand.Read(file)
	return `"` + base64.StdEncoding.EncodeToString(file) + `"`
}

// Not parallel, because it saturates the CPU. The worker has no GOMEMLIMIT, so only its budget bounds its memory.
func TestSystemLargeMailStaysWithinMemory(t *testing.T) {
	level.Slow(t)
	if runtime.GOOS != "linux" {
		t.Skip("the memory of a process is read from /proc")
	}
	mails, full := 8, os.Getenv("NOTIFYQ_TEST_CONTENT") == "full"
	if full {
		mails = 500
	}
	var delivered atomic.Int64
	codes := make(chan time.Time, 1)
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if size, _ := io.Copy(io.Discard, r.Body); size < 5e6 {
			codes <- time.Now()
		} else {
			time.Sleep(200 * time.Millisecond)
			delivered.Add(1)
		}
		_, _ = io.WriteString(w, `{"id":"accepted"}`)
	}))
	t.Cleanup(vendor.Close)
	db := dbtest.New(t)
	start := func(name string, settings ...string) *process {
		p := launchFile(t, filepath.Join(binaries.DirWithoutRace(t), name), append(settings,
			"DATABASE_URL="+db.URL, "DATABASE_SCHEMA="+db.Schema, "PORT=0", "API_KEYS="+apiKeys, "WORKER_CONCURRENCY=100",
			"PROVIDER=resend", "RESEND_API_KEY=re_0123456789", "RESEND_FROM=shop@example.com", "RESEND_URL="+vendor.URL))
		t.Cleanup(func() { requireEndOf(t, []*process{p}) })
		p.listens()
		return p
	}
	api := start("notifyq-api", "GOMEMLIMIT="+deployedMemoryLimit(t), "PROVIDER_EMAIL_MAX_PAYLOAD_BYTES=41943040")
	c := newCaller(t, api.base())
	c.key = shop
	var senders sync.WaitGroup
	for sender := range 4 {
		senders.Go(func() {
			for i := sender; i < mails; i += 4 {
				body := notification(fmt.Sprintf("reader-%d@example.com", i), `"payload":`+invoice(randomFile(5e6)))
				a, err := c.postLarge("/notifications", body)
				assert.NoError(t, err)
				assert.Less(t, a.status, http.StatusMultipleChoices, a.body)
			}
		})
	}
	senders.Wait()
	require.False(t, t.Failed())
	if full { // close to the highest limit
		c.schedule("largest@example.com", `"delaySeconds":3600`, `"payload":`+invoice(randomFile(29e6)))
	}

	worker := start("notifyq-worker")
	var slowest time.Duration
	for seen := int64(0); seen < int64(mails); seen = delivered.Load() {
		until(t, "another mail is delivered", func() bool { return delivered.Load() > seen })
		scheduled := time.Now()
		code := c.schedule(fmt.Sprintf("code-%d@example.com", seen), `"priority":"HIGH"`, `"payload":{"subject":"Code","text":"1234"}`)
		c.ends(code.ID, "SENT")
		slowest = max(slowest, (<-codes).Sub(scheduled))
	}
	t.Logf("the slowest login code started after %v", slowest)
	for _, p := range []*process{api, worker} {
		peak := memoryOf(t, p, "VmHWM") >> 20
		t.Logf("%s peaked at %d MiB", p.name, peak)
		require.Less(t, int(peak), 512)
	}
}

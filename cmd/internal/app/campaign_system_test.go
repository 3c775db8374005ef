package app

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// limitedResend is a fake Resend that accepts two calls per second, each with up to 100 emails.
type limitedResend struct {
	mu               sync.Mutex
	perSecond        map[int64]int
	copies           map[string]int // by subject
	calls, throttled int
}

func (v *limitedResend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	second := time.Now().Unix()
	body, _ := io.ReadAll(r.Body)
	if r.URL.Path != "/emails/batch" {
		body = fmt.Appendf(nil, "[%s]", body)
	}
	var emails []struct{ Subject string }
	if json.Unmarshal(body, &emails) != nil || len(emails) > 100 {
		http.Error(w, `{"name":"validation_error"}`, http.StatusUnprocessableEntity)
		return
	}
	time.Sleep(30 * time.Millisecond) // the round trip
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.perSecond[second]++; v.perSecond[second] > 2 {
		v.throttled++
		w.Header().Set("Retry-After", "1")
		http.Error(w, `{"name":"rate_limit_exceeded"}`, http.StatusTooManyRequests)
		return
	}
	v.calls++
	var data []map[string]string
	for _, email := range emails {
		v.copies[email.Subject]++
		data = append(data, map[string]string{"id": email.Subject})
	}
	_ = json.NewEncoder(w).Encode(map[string]any{"id": "single", "data": data})
}

func TestSystemCampaignAtTheVendorsRateLimit(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const size = 600
	for name, environ := range map[string][]string{
		"one provider": {"PROVIDER_EMAIL=resend", "PROVIDER_EMAIL_RATE_PER_SECOND=2"},
		"route":        {"PROVIDER_EMAIL_TENANTS=acme=resend", "PROVIDER_EMAIL_RESEND_RATE_PER_SECOND=2", "PROVIDER_EMAIL_RESEND_RATE_SHARED=true"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := dbtest.New(t)
			vendor := &limitedResend{perSecond: map[int64]int{}, copies: map[string]int{}}
			server := httptest.NewServer(vendor)
			defer server.Close()
			scheduleCampaign(t, newClient(t, db), size)

			worker := launch(t, settings.RoleWorker, append(environ, "DATABASE_URL="+db.URL, "DATABASE_SCHEMA="+db.Schema,
				"RESEND_URL="+server.URL, "RESEND_API_KEY=re_1", "RESEND_FROM=news@shop.example", "RESEND_BATCH_SIZE=100")...)
			require.Eventually(t, func() bool {
				var sent int
				err := db.Pool.QueryRow(t.Context(), "select count(*) from "+db.Schema+".notification_outcomes where status = 2").Scan(&sent)
				return err == nil && sent == size
			}, patience, 200*time.Millisecond)
			require.Zero(t, worker.end())

			vendor.mu.Lock()
			defer vendor.mu.Unlock()
			t.Logf("%d calls accepted, %d throttled", vendor.calls, vendor.throttled)
			require.Len(t, vendor.copies, size)
			for subject, copies := range vendor.copies {
				require.Equal(t, 1, copies, subject)
			}
			require.LessOrEqual(t, vendor.calls, 10+size/50, "batches must be at least half full")
		})
	}
}

func scheduleCampaign(t *testing.T, client *notifyq.Client, size int) {
	t.Helper()
	emails := make([]notifyq.Notification, size)
	for i := range emails {
		emails[i] = notifyq.Notification{
			IdempotencyKey: strconv.Itoa(i), Tenant: "acme", Channel: notifyq.ChannelEmail,
			Recipient: fmt.Sprintf("r%d@d%d.example", i, i%50), Payload: fmt.Appendf(nil, `{"subject":"News %d","text":"Hello"}`, i),
		}
	}
	for chunk := range slices.Chunk(emails, 500) {
		_, err := client.ScheduleMany(t.Context(), chunk)
		require.NoError(t, err)
	}
}

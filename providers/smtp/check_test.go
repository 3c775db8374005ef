package smtp_test

import (
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/smtp"
)

func FuzzCheckAgreesWithDelivery(f *testing.F) {
	for _, members := range []string{
		`"html":"a"`, `"html":""`, `"html":1`, `"html":null`, `"html":"a","html":"b"`, `"text":"a","body":"b"`, `"text":"","body":"b"`,
		`"h\u0074ml":"\x"`, `"html":"a","template":1`, `"template":{"id":"a"}`, `"html":"a","cc":"nobody"`, "\"html\":\"a\",\"\xff\":1,\"\xfe\":1",
	} {
		f.Add([]byte(`{"subject":"s",` + members + `}`))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		_, want := email.ParseForSMTP(payload)
		require.Equal(t, fmt.Sprint(want), fmt.Sprint(smtp.Check(payload)))
	})
}

// It is not parallel, because it counts the allocations of the whole process.
func TestCheckDoesNotDecodeTheBody(t *testing.T) {
	payload := json.RawMessage(`{"subject":"s","html":"` + strings.Repeat(`<p class=\"a\">\n`, 100_000) + `"}`)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	require.NoError(t, smtp.Check(payload))
	runtime.ReadMemStats(&after)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(len(payload)/2))
}

package templates_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/content"
)

// prepareSMS returns the payload and the warning of a job with the variable v.
func prepareSMS(t *testing.T, source, v, jobZone, policyZone string) (sent, warning string) {
	t.Helper()
	warnings := &content.Warnings{PolicyZone: policyZone}
	d := notifyq.Delivery{
		Channel: "SMS", Payload: payload("t", "", `{"v":"`+v+`"}`), TimeZone: jobZone,
		FirstAttemptAt: time.Date(2030, 7, 1, 8, 0, 0, 0, time.UTC),
	}
	require.NoError(t, load(t, "t/sms.tmpl", source).Prepare(warnings.In(t.Context()), &d))
	return string(d.Payload), warnings.String()
}

func TestTheZoneIsTheJobsThenThePolicysThenTheValues(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ layout, job, policy, want, warning string }{
		{"15:04 MST", "Asia/Tokyo", "Europe/London", "17:00 JST", ""},
		{"15:04 MST", "", "Europe/London", "09:00 BST", ""},
		{"15:04 MST", "", "", "10:00 +0200", ""},
		{"15:04Z07:00", "", "", "10:00+02:00", ""},
		{"Zeit: 15:04 MESZ", "", "", "Zeit: 10:00 MESZ", ""},
		{"15:04 UTC", "", "Europe/London", "08:00 UTC", ""},
		{"15:04 (GMT)", "", "", "08:00 (GMT)", ""},
		{"20060102T150405Z", "", "Europe/London", "20300701T080000Z", ""},
		{"15:04:05.000Z", "", "", "08:00:00.000Z", ""},
		{"15:04+00:00", "", "", "08:00+00:00", ""},
		{"15:04 GMT-0700", "Asia/Tokyo", "", "17:00 GMT+0900", ""},
		{"15:04 UTC", "Asia/Tokyo", "", "17:00 UTC", "says UTC"},
		{"15:04 MST", "", "Mars/Olympus", "10:00 +0200", "unknown"},
	} {
		sent, warning := prepareSMS(t, `{{.Date "`+c.layout+`" .Data.v}}`, "2030-07-01T10:00:00+02:00", c.job, c.policy)
		assert.JSONEq(t, `{"text":"`+c.want+`"}`, sent, c)
		assert.Contains(t, warning, c.warning, c)
		assert.Equal(t, c.warning == "", warning == "", c)
	}
	sent, _ := prepareSMS(t, `{{.Date "15:04" .ScheduledAt}} {{.Date "Jan 2" .Data.v}}`, "2030-07-01", "", "America/New_York")
	assert.JSONEq(t, `{"text":"04:00 Jul 1"}`, sent)
}

func TestADateHasNoTimeOfDay(t *testing.T) {
	t.Parallel()
	sent, warning := prepareSMS(t, `{{.Date "Jan 2 15:04" .Data.v}}`, "2030-07-01", "", "")
	assert.JSONEq(t, `{"text":"Jul 1 00:00"}`, sent)
	assert.Contains(t, warning, "has no time of day")
}

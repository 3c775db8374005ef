package settings

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func differing(ours, theirs []notifyq.Setting) (names string) {
	for _, a := range ours {
		if slices.ContainsFunc(theirs, func(b notifyq.Setting) bool { return a.Name == b.Name && a.Channel == b.Channel && a != b }) {
			names += a.Name
		}
	}
	return names
}

func TestSettingsForNoticesAreComparedOnlyAfterARequest(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ api, worker, want string }{
		{"MAX_RETRIES=3 RESTORE_EVENTS=true", "", ""}, // the library compares these
		{"PROVIDER_EMAIL_MAX_PAYLOAD_BYTES=70000", "", "PROVIDER_EMAIL_MAX_PAYLOAD_BYTES"},
		{"PROVIDER_EMAIL_MAX_PAYLOAD_BYTES=70000", "CHANNELS=SMS PROVIDER_EMAIL_MAX_PAYLOAD_BYTES=70000", ""},
		{"EMAIL_SENDERS=a.example", "CHANNELS=SMS", "EMAIL_SENDERS"},
		{"RECIPIENT_COUNTRY=GB", "CHANNELS=EMAIL", "RECIPIENT_COUNTRY"},
		{"PROVIDER_SMS=twilio", "CHANNELS=EMAIL", "PROVIDER_SMS"},
		{"PROVIDER_SMS=twilio RECIPIENT_COUNTRY=GB", "CHANNELS=EMAIL PROVIDER_SMS=twilio RECIPIENT_COUNTRY=GB", ""},
	} {
		api, _ := loadFields(t, RoleAPI, "USERS=true "+c.api)
		worker, _ := loadFields(t, RoleWorker, "USERS=true "+c.worker)
		require.Empty(t, differing(worker.Compared(RoleWorker), api.Compared(RoleAPI)), c.api)
		require.Equal(t, c.want, differing(worker.ComparedForNotices(), api.Compared(RoleAPI)), c.api)
	}
}

func TestWorkerWithUsersValidatesOtherChannels(t *testing.T) {
	t.Parallel()
	const worker = "PUBLIC_URL=https://h.example CHANNELS=EMAIL MAX_RETRIES=3 PROVIDER_EMAIL_MAX_PAYLOAD_BYTES=70000 "

	s, environ := loadFields(t, RoleWorker, worker+"USERS=true PROVIDER_SMS=twilio")
	require.Empty(t, s.Warnings)
	require.Empty(t, s.IgnoredBy(RoleWorker, environ).Names)
	require.Equal(t, []notifyq.Channel{"EMAIL"}, s.Channels)
	require.Equal(t, []notifyq.Channel{"EMAIL", "SMS"}, s.ForValidation().Channels)
	require.Equal(t, []string{"twilio"}, s.ForValidation().FailoverOf("SMS"))

	s, _ = loadFields(t, RoleWorker, worker+"USERS=true PROVIDER_SMS=nobody")
	require.Len(t, s.Warnings, 1, "it must not stop a worker that needs no SMS")

	s, _ = loadFields(t, RoleWorker, worker+"PROVIDER_SMS=twilio")
	require.Equal(t, s.Channels, s.ForValidation().Channels)
}

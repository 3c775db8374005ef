package settings

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func loadFields(t *testing.T, role Role, fields string) (Settings, []string) {
	t.Helper()
	environ := append(strings.Fields(fields), databaseEnv, "PROVIDER=mock")
	s, err := Load(environ, Options{Role: role})
	require.NoError(t, err)
	return s, environ
}

func TestSettingsOfTheOtherBinaryAreListed(t *testing.T) {
	t.Parallel()
	const smtp = "PROVIDER=smtp SMTP_URL=smtp://localhost "
	for _, c := range []struct {
		role    Role
		environ string
		want    Ignored
	}{
		{RoleWorker, "AMBIGUOUS_POLICY=park MAX_RETRIES=999 RETENTION_DAYS=7", Ignored{[]string{"AMBIGUOUS_POLICY"}, RoleAPI, false}},
		{RoleWorker, "PROVIDER_SMS_MAX_PAYLOAD_BYTES=70000", Ignored{[]string{"PROVIDER_SMS_MAX_PAYLOAD_BYTES"}, RoleAPI, false}},
		{RoleWorker, "USERS=true RECIPIENT_FORMS=together", Ignored{}},
		{RoleWorker, "API_KEYS=" + key, Ignored{Shared: true}},
		{RoleAPI, "AMBIGUOUS_POLICY=park RETENTION_DAYS=7 PUBLIC_URL=https://h.example", Ignored{[]string{"RETENTION_DAYS"}, RoleWorker, false}},
		{RoleAPI, "WEBHOOK_URL=https://h.example RESEND_API_KEY=another-program", Ignored{[]string{"WEBHOOK_URL"}, RoleWorker, false}},
		{RoleAPI, smtp + "RETENTION_DAYS=7", Ignored{[]string{"RETENTION_DAYS"}, RoleWorker, true}},
	} {
		s, environ := loadFields(t, c.role, c.environ)
		require.Equal(t, c.want, s.IgnoredBy(c.role, environ), c.environ)
	}
}

func TestCommonWrongNamesProduceWarnings(t *testing.T) {
	t.Parallel()
	for wrong, right := range map[string]string{
		"SMTP_HOST": "SMTP_URL", "SMTP_PORT": "SMTP_URL", "API_KEY": "API_KEYS", "API_KEY_FILE": "API_KEYS_FILE",
		"CONCURRENCY": "WORKER_CONCURRENCY", "RETENTION": "RETENTION_DAYS", "WEBHOOK_TIMEOUT_SECONDS": "WEBHOOK_TIMEOUT_MS", "NOTIFYQ_PORT": "PORT",
	} {
		s, _ := loadFields(t, RoleWorker, wrong+"=1")
		require.Equal(t, []string{"unknown environment variable " + wrong + "; did you mean " + right + "?"}, s.Warnings)
	}
	s, _ := loadFields(t, RoleAPI, "SMTP_PORT=tcp://10.0.0.1:25 METRICS_PORT=tcp://10.0.0.1:80 NOTIFYQ_URL=x NOTIFYQ_API_KEY=x POSTGRES_PASSWORD=x")
	require.Empty(t, s.Warnings)
	require.Empty(t, s.MetricsAddress())
	for wrong, right := range wrongNames {
		isRow := func(name string) bool {
			return slices.ContainsFunc(allRows(), func(s setting) bool { return s.name == name })
		}
		require.True(t, !isRow(wrong) && (isRow(right) || strings.HasPrefix(right, "PROVIDER_")), wrong)
	}
}

func TestComparedSettingsDifferOnlyIfMessagesWould(t *testing.T) {
	t.Parallel()
	const smtp = "PROVIDER=smtp SMTP_URL=smtp://u:canary@localhost "
	for _, c := range []struct {
		role                Role // of the other process
		worker, other, want string
	}{
		{RoleWorker, "EMAIL_SENDERS=a.example,b.example;t=c.example", "EMAIL_SENDERS=t=C.example;b.example,@a.example", ""},
		{RoleWorker, "EMAIL_SENDERS=a.example", "", "EMAIL_SENDERS"},
		{RoleWorker, "EMAIL_SENDERS=a.example", "CHANNELS=SMS", ""},
		{RoleWorker, "PROVIDER_SMS_TENANTS=a=mock", "PROVIDER_SMS_TENANTS=b=mock", "PROVIDER_SMS_TENANTS"},
		{RoleWorker, smtp + "SMTP_FROM=a@a.example", "", "PROVIDER_EMAIL"},
		{RoleWorker, smtp + "SMTP_FROM=a@a.example", smtp + "SMTP_FROM=b@a.example", "SMTP_FROM"},
		{RoleWorker, smtp + "SMTP_FROM=a@a.example", "SMTP_URL=smtp://u:rotated@localhost " + smtp + "SMTP_FROM=a@a.example", ""},
		{RoleWorker, "AMBIGUOUS_POLICY=park", "", ""},
		{RoleAPI, "AMBIGUOUS_POLICY=park", "", "AMBIGUOUS_POLICY"},
		{RoleAPI, "", "AMBIGUOUS_POLICY=park", ""},
		{RoleAPI, "", "BLOCK_CIDRS=10.0.0.0/8", "BLOCK_CIDRS"},
		{RoleAPI, "BLOCK_CIDRS=fd00::/8,10.0.0.0/8", "BLOCK_CIDRS=10.0.0.0/8,fd00::/8", ""},
		{RoleAPI, "", "TEMPLATES_DIR=/a", "TEMPLATES_DIR"},
		{RoleAPI, "TEMPLATES_DIR=/b", "TEMPLATES_DIR=/a", ""},
		{RoleAPI, "TEMPLATES_DIR=/a TEMPLATES_LOCALE=de", "TEMPLATES_DIR=/a", "TEMPLATES_LOCALE"},
		{RoleAPI, "TEMPLATES_DIR=/a TEMPLATES_LOCALE=de_CH", "TEMPLATES_DIR=/a TEMPLATES_LOCALE=de-ch", ""},
		{RoleAPI, "TEMPLATES_DIR=/a TEMPLATES_URL_SCHEMES=shop", "TEMPLATES_DIR=/a", "TEMPLATES_URL_SCHEMES"},
		{RoleAPI, "TEMPLATES_DIR=/a TEMPLATES_URL_SCHEMES=shop,app", "TEMPLATES_DIR=/a TEMPLATES_URL_SCHEMES=App,shop", ""},
		{RoleAPI, "CHANNELS=SMS", "USERS=true", "USERS"},
		{RoleAPI, "USERS=true", "USERS=true RECIPIENT_FORMS=together", "RECIPIENT_FORMS"},
		{RoleWorker, "USERS=true", "USERS=true USERS_RETENTION_DAYS=7", "USERS_RETENTION_DAYS"},
		{RoleAPI, smtp + "SMTP_FROM=a@a.example EMAIL_SENDERS=a.example", "", ""},
		{RoleAPI, "", "EMAIL_SENDERS=a.example", "EMAIL_SENDERS"},
	} {
		worker, _ := loadFields(t, RoleWorker, c.worker)
		other, _ := loadFields(t, c.role, c.other)
		got := ""
		for _, a := range worker.Compared(RoleWorker) {
			require.NotContains(t, a.Value, "canary")
			if slices.ContainsFunc(other.Compared(c.role), func(b notifyq.Setting) bool { return a.Name == b.Name && a.Channel == b.Channel && a != b }) {
				got += a.Name
			}
		}
		require.Equal(t, c.want, got, "%s and %s", c.worker, c.other)
	}
}

package settings

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestReportSecretFilesMayListSeveralValues(t *testing.T) {
	t.Parallel()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.MarshalPKIXPublicKey(private.Public())
	require.NoError(t, err)
	bare, block := base64.StdEncoding.EncodeToString(der), string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
	s, err := Load([]string{
		databaseEnv, "REPORTS_SENDGRID_KEY_FILE=" + secretFile(t, strings.ReplaceAll(block+bare+"\n"+block, "\n", "\r\n")),
		"REPORTS_RESEND_SECRET=" + secret + "," + other,
	}, Options{Role: RoleAPI})
	require.NoError(t, err)
	require.Equal(t, []string{bare, bare, bare}, s.Reports.SendGridKeys)
	require.Equal(t, []string{secret, other}, s.Reports.ResendSecrets)
	require.Contains(t, s.String(), "REPORTS_RESEND_SECRET=[set]")
}

func TestTwilioReportsRequireThePublicURL(t *testing.T) {
	t.Parallel()
	_, err := Load([]string{databaseEnv, "REPORTS_TWILIO_TOKEN=0123456789abcdef"}, Options{Role: RoleAPI})
	require.ErrorContains(t, err, "PUBLIC_URL: is required")
}

func TestReportsCoverTheChannelsOfTheirVendor(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{
		databaseEnv, "REPORTS_TWILIO_TOKEN=0123456789abcdef", "PUBLIC_URL=https://shop.example", "CHANNELS=SMS,SMS.marketing,TEXTS",
		"PROVIDER_SMS=vonage", "PROVIDER_SMS_MARKETING=twilio", "PROVIDER_TEXTS=vonage,backup_twilio",
	}, Options{Role: RoleAPI})
	require.NoError(t, err)
	require.Equal(t, map[string][]notifyq.Channel{"twilio": {"SMS.marketing", "TEXTS"}, "other": {"SMS", "TEXTS"}}, s.VendorChannels())
	require.Equal(t, s.Channels, s.ReportChannels())
}

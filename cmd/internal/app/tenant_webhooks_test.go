package app

import (
	"encoding/base64"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
)

func TestTenantWebhooksIgnoreTheOperatorsAllowList(t *testing.T) {
	t.Parallel()
	keys := []string{base64.StdEncoding.EncodeToString(make([]byte, 32))}
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	for allowed, s := range map[bool]settings.Settings{false: {WebhookAllowCIDRs: loopback}, true: {TenantWebhookAllowCIDRs: loopback}} {
		s.EncryptionKeys = keys
		cfg, err := tenantWebhooks(s)
		require.NoError(t, err)
		_, err = cfg.Sender.Publisher("http://127.0.0.1/hooks", keys) // does not connect
		require.Equal(t, allowed, err == nil)
	}
}

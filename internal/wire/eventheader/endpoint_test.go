package eventheader

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestEndpointMayHaveTenHeadersOfItsOwn(t *testing.T) {
	t.Parallel()
	headers := map[string]string{"Authorization": "Bearer a"}
	for i := range 9 {
		headers[fmt.Sprint("X-Key-", i)] = "a"
	}
	assert.Empty(t, CheckEndpoint(headers))
	assert.NotEmpty(t, Check(headers), "an event must not have Authorization")

	headers["X-More"] = "a"
	assert.NotEmpty(t, CheckEndpoint(headers))

	assert.Empty(t, CheckEndpoint(map[string]string{"A": strings.Repeat("a", 4095)}))
	for _, value := range []string{"", "a\r\nB: c", " a", "ä", strings.Repeat("a", 4096)} {
		assert.NotEmpty(t, CheckEndpoint(map[string]string{"A": value}), "%q", value)
	}

	for _, name := range []string{
		"", "A B", "content_type", "Host", "Proxy-Authorization", "Webhook-Signature", "Metadata", "Metadata-Flavor",
		"X-aws-ec2-metadata-token", "X-Forwarded-For", "Accept-Encoding", "webhook-id", "Webhook-Timestamp", "X-Webhook-Event-Id",
		"X_Webhook_Topic",
	} {
		assert.NotEmpty(t, CheckEndpoint(map[string]string{name: "a"}), name)
	}

	for _, name := range []string{"Cookie", "User-Agent", "X-Webhook-Secret", "X-Webhook-Key", "Webhook-Token", "X-Delay"} {
		assert.Empty(t, CheckEndpoint(map[string]string{name: "a"}), name)
	}
}

func TestEndpointMayRepeatTheContentType(t *testing.T) {
	t.Parallel()
	assert.Empty(t, CheckEndpoint(map[string]string{"Content-Type": "application/json"}))
	assert.Empty(t, CheckEndpoint(map[string]string{"content-type": "application/json; charset=UTF-8"}))
	assert.NotEmpty(t, CheckEndpoint(map[string]string{"Content-Type": "application/x-www-form-urlencoded"}))
}

func TestHookMayPassOnAnyText(t *testing.T) {
	t.Parallel()
	assert.Empty(t, CheckHook(map[string]string{"X-Endpoint": "Büro", "Webhook-Signature": "a", "Cookie": "b", "Content-Type": ""}))

	for _, value := range []string{"a\r\nB: c", "a\x00", " a", "\xff"} {
		assert.NotEmpty(t, CheckHook(map[string]string{"A": value}), "%q", value)
	}
}

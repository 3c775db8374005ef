package push

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestPayloads(t *testing.T) {
	t.Parallel()
	p, err := Parse([]byte(`{"title":"Hi","text":"Ann","data":{"order":"17"},"collapseId":"order-17","ttl":60,"fcm":{"a":1},"subject":7}`), "fcm")
	require.NoError(t, err)
	require.Equal(t, map[string]any{"title": "Hi", "body": "Ann"}, p.Shown())
	require.Equal(t, map[string]any{"order": "17", "notifyq": "k"}, p.DataWith("k"))
	require.Equal(t, time.Minute, *p.TTL)
	require.JSONEq(t, `{"a":1}`, string(p.FCM))
	for _, raw := range []string{`{"title":"a"}`, `{"body":"a"}`, `{"data":{"a":"b"}}`, `{"fcm":{}}`, `{"body":"a","ttl":null,"data":null,"ttl2":1}`} {
		_, err := Parse([]byte(raw), "fcm")
		require.NoError(t, err, raw)
	}
	for raw, want := range map[string]string{
		`[]`: "payload: must be one JSON object", `{}`: "payload: body is required", `{"apns":{}}`: "payload: body is required",
		`{"title":7}`: "payload: title must be a string", `{"data":{"a":7}}`: "payload: data must be an object of strings",
		`{"body":"a","text":"b"}`: "payload: text is an alias of body; set only one", `{"data":{"notifyq":"a"}}`: "payload: data must not have the member notifyq",
		`{"body":"a","ttl":-1}`: "payload: ttl must be whole seconds, at most 2419200", `{"body":"a","ttl":2419201}`: "payload: ttl must be whole seconds, at most 2419200",
		`{"body":"a","collapseId":"\n"}`:                              "payload: collapseId must be at most 64 printable ASCII characters",
		`{"body":"a","collapseId":"` + strings.Repeat("a", 65) + `"}`: "payload: collapseId must be at most 64 printable ASCII characters",
	} {
		_, err := Parse([]byte(raw), "fcm")
		require.EqualError(t, err, want)
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}
}

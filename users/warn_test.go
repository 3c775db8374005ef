package users_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

func TestNotifyWarnsOfDevicesThatPushDoesNotCover(t *testing.T) {
	t.Parallel()
	a := newApp(t, users.Via{Channel: push})
	require.NoError(t, a.Put(t.Context(), users.User{ID: "ann"}))
	warningsAfter := func(channel notifyq.Channel) string {
		require.NoError(t, a.AddDevice(t.Context(), "ann", users.Device{Channel: channel, Token: "token-" + string(channel)}))
		ctx, warnings := a.queue.WithWarnings(t.Context())
		_, err := a.Notify(ctx, users.Notice{Key: string(channel), Category: "news", To: []string{"ann"}, Data: []byte(`{"text":"Hi"}`)})
		require.NoError(t, err)
		return warnings()
	}
	require.Empty(t, warningsAfter("PUSH.ios"))
	require.Contains(t, warningsAfter("IOS"), `The category "news" skips devices on "IOS"`)
}

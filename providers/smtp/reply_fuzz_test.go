package smtp

import (
	"bufio"
	"net/textproto"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// FuzzReply parses server replies as the session does. A rejection has exactly one class, which is permanent only if its
// code is. Its error is a single line without the password or recipient.
func FuzzReply(f *testing.F) {
	stages := []stage{stageGreeting, stageEHLO, stageSTARTTLS, stageAUTH, stageMAIL, stageRCPT, stageDATA, stageDot}
	for _, text := range []string{
		"550 5.1.1 no such user ann@example.test\r\n", "451-4.7.1 try\r\n451 4.7.1 later\r\n", "250 2.0.0 ok\r\n",
		"535 5.7.8 hunter2-canary\r\n", "999 9.9.9 x\r\n", "550 5.1.1000 x\r\n", "421\r\n", "55\r\n", "550-a\r\n", "535 5.7.8\r\n",
		"554 hunter2-ann@example.testcanary\r\n",
	} {
		f.Add(text, uint8(len(stages)-1))
	}
	const recipient, password = "ann@example.test", "hunter2-canary"
	p, err := New(Config{Host: "mail.example.test", From: "shop@example.test", Username: "shop", Password: password})
	require.NoError(f, err)
	to, err := p.compose(notifyq.Delivery{Key: uuid.UUID{1}, Recipient: recipient, Payload: []byte(`{"subject":"s","text":"t"}`)})
	require.NoError(f, err)
	f.Fuzz(func(t *testing.T, text string, chosen uint8) {
		at := stages[int(chosen)%len(stages)]
		_, _, readErr := textproto.NewReader(bufio.NewReader(strings.NewReader(text))).ReadResponse(2)
		reply := replyError(at, readErr, (&session{provider: p, stage: at, msg: to}).redact)
		if reply == nil {
			return
		}
		require.Contains(t, reply.Error(), string(at))
		require.NotContains(t, reply.Error(), "\n")
		require.NotContains(t, strings.ToLower(reply.Text), recipient)
		require.NotContains(t, reply.Text, password)
		marked := classify(reply, at.moment(false), 0)
		classes := 0
		for _, is := range []func(error) bool{notifyq.IsPermanent, notifyq.IsAmbiguous, notifyq.IsMisconfigured, notifyq.IsTransient} {
			if is(marked) {
				classes++
			}
		}
		require.Equal(t, 1, classes, "%v", marked)
		require.False(t, notifyq.IsPermanent(marked) && reply.Code/100 != 5, "%v", marked)
	})
}

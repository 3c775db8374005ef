package templates_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
)

func mailWith(members string) string { return `«subject:s»«text:t»«json:{ ` + members + ` }»` }

func TestNameAddsNoAddress(t *testing.T) {
	t.Parallel()
	for _, members := range []string{
		`"cc":"{{.Data.v}} <a@x.test>, b@x.test"`,
		`"bcc":"\"{{.Data.v}}\" <{{.Data.a}}>; b@x.test"`,
		`"replyTo":"{{range .Data.list}}{{$.Data.v}} <{{.}}>, {{end}}"`,
		`"reply_to":"{{.Data.v}}<a@x.test>,Bé <b@x.test>"`,
	} {
		set := load(t, "t/email.tmpl", mailWith(members))
		for _, name := range []string{"Ann", "Lee, Ann", "eve@x.test, Ann", "Eve <eve@x.test>; Ann", `A" <eve@x.test>, "B`, `é\`, `"`} {
			data := fmt.Sprintf(`{"v":%q,"a":"a@x.test","list":["a@x.test","b@x.test"]}`, name)
			sent := send(t, set, notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: payload("t", "", data)})
			mail, err := message.ParseEmail(json.RawMessage(sent))
			require.NoError(t, err, sent)
			all := append(append(mail.Cc, mail.Bcc...), mail.ReplyTo...)
			require.Len(t, all, 2, sent)
			require.Equal(t, message.Address{Name: name, Email: "a@x.test"}, all[0], sent)
			require.Equal(t, "b@x.test", all[1].Email, sent)
		}
	}
}

func TestPartOfAnAddressAddsNoAddress(t *testing.T) {
	t.Parallel()
	for members, value := range map[string]string{
		`"cc":"Ann <{{.Data.v}}>"`:             "a@x.test>, <eve@x.test",
		`"replyTo":"reply+{{.Data.v}}@x.test"`: "1@eve.test, 2",
	} {
		d := notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: payload("t", "", fmt.Sprintf(`{"v":%q}`, value))}
		set := load(t, "t/email.tmpl", mailWith(members), "t/sample.json", fmt.Sprintf(`{"v":%q}`, value))
		require.Error(t, set.Prepare(t.Context(), &d))
		require.Contains(t, set.Check()[0].Message, ".Data.v must not add another address")
	}
}

func TestCheckFindsAVariableThatCanHoldSeveralAddresses(t *testing.T) {
	t.Parallel()
	for members, warned := range map[string]bool{
		`"cc":"{{.Data.one}}"`:            true,
		`"replyTo":{{.Data.one}}`:         true,
		`"bcc":"b@x.test, {{.Data.one}}"`: true,
		`"cc":"{{.Data.two}}"`:            false,
		`"cc":["{{.Data.one}}"]`:          false,
		`"cc":{"email":"{{.Data.one}}"}`:  false,
		`"cc":"Ann <{{.Data.one}}>"`:      false,
	} {
		findings := load(t, "t/email.tmpl", mailWith(members), "t/sample.json", `{"one":"a@x.test","two":"a@x.test, b@x.test"}`).Check()
		if !warned {
			require.Empty(t, findings, members)
			continue
		}
		require.Len(t, findings, 1, members)
		require.Equal(t, slog.LevelWarn, findings[0].Severity)
		require.Contains(t, findings[0].Message, ".Data.one can hold several addresses")
	}
}

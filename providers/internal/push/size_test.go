package push_test

import (
	"encoding/json"
	"math/rand/v2"
	"sort"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/fcm"
	"github.com/notifyq/notifyq/providers/webpush"
)

// It is not in package size, whose tests' imports end up in the go.sum of every program.
// The longest push that passes Check passes every provider, and one that is slightly longer does not.
func TestTheTableOfLimitsAgreesWithTheProviders(t *testing.T) {
	t.Parallel()
	const subscription = `"subscription":{"keys":{"auth":"BTBZMqHH6r4Tts7J_aSIgg",` +
		`"p256dh":"BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4"}}`
	random := rand.New(rand.NewPCG(1, 2))
	units := []string{"a", "中", "😀", "<", `\u003c`, `\"`, `\\`, `\n`, `\u0001`, "\u2028", `\/`, `\ud83d\ude00`}
	members := []string{
		`"title":"@"`, `"body":"@"`, `"data":{"k":"@","\n":""}`, `"apns":{"aps":{"category":"@"},"n":[1.50]}`, `"webpush":{"data":{"w":"@"},"icon":null}`,
		`"fcm":{"notification":{"image":"@"}}`,
	}
	for range 150 {
		form, grown := `{"data":{"a":"b"},"digest":"`+strings.Repeat("x", 500)+`",`+subscription, random.IntN(len(members))
		for i, member := range members {
			text := strings.Repeat(units[random.IntN(len(units))], random.IntN(80))
			if i == grown {
				text += "@"
			} else if random.IntN(2) == 0 {
				continue
			}
			if strings.HasPrefix(member, `"data"`) {
				form = strings.Replace(form, `"data":{"a":"b"},`, "", 1)
			}
			form += "," + strings.Replace(member, "@", text, 1)
		}
		if random.IntN(2) == 0 {
			form = strings.Replace(form, `"body"`, `"text"`, 1)
		}
		with := func(n int) json.RawMessage {
			return []byte(strings.Replace(form, "@", strings.Repeat("a", n), 1) + "}")
		}
		most := sort.Search(5000, func(n int) bool { return size.Check(size.Push, with(n)) != nil }) - 1
		refused := false
		for _, check := range []func(json.RawMessage) error{fcm.Check, apns.Check, webpush.Check} {
			require.NoError(t, check(with(most)), form)
			refused = refused || check(with(most+70)) != nil
		}
		require.True(t, refused, form)
	}
}

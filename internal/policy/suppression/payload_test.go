package suppression

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var withAndWithout = map[string]string{
	`{"Cc":"gone@x","headers":{"BCC":"gone@x, b@x"}}`:  `{"headers":{"BCC":"b@x"}}`,
	`{"cc":[{"emailAddress":{"address":"gone@x"}}]}`:   `{}`,
	`{"cc":"Lee, Ann <a@x>; gone@x,b@x","n":1.0}`:      `{"cc":"Lee, Ann <a@x>, b@x","n":1.0}`,
	` { "bcc" : {"name":"G","address":"gone@x"} }`:     `{}`,
	`{"\u0063c":["\u0067one@x",7,null,{}],"bcc":[]}`:   `{"cc":[7,null,{}],"bcc":[]}`,
	`{"cc":["gone@x"],"bcc":null,"d":{"cc":"gone@x"}}`: `{"bcc":null,"d":{"cc":"gone@x"}}`,
}

func isGone(address string) bool { return strings.Contains(address, "gone@x") }

func dropGone(_ string, _ int, address string) bool { return isGone(address) }

func TestWithoutCopies(t *testing.T) {
	t.Parallel()
	for payload, want := range withAndWithout {
		require.Contains(t, Copies([]byte(payload)), "gone@x")
		require.JSONEq(t, want, string(WithoutCopies([]byte(payload), dropGone)))
	}
}

func TestHasCCRequiresAMailbox(t *testing.T) {
	t.Parallel()
	for payload, want := range map[string]bool{
		`{"cc":"Ann <ann\u0040x>"}`:            true,
		`{"cc":"\"a b\"@x"}`:                   true,
		`{"\u0043\u0043":[{"Email":"ann@x"}]}`: true,
		`{"headers":{"Cc":"ann@x"}}`:           true,
		`{"cc":"@oncall <@U1>"}`:               false,
		`{"cc":[],"bcc":"ann@x"}`:              false,
		`{"data":{"cc":"ann@x"}}`:              false,
		`{"cc":"ann@x"`:                        false,
	} {
		require.Equal(t, want, HasCC("EMAIL", []byte(payload)), payload)
	}
}

func FuzzMayHaveAddressesMissesNoMember(f *testing.F) {
	for payload := range withAndWithout {
		f.Add([]byte(payload))
	}
	f.Add([]byte("{\"subscripti\\u006fn\"\r\n\t:{}}"))
	f.Add([]byte(`{"a":"\"","subscription":{}}`))

	f.Fuzz(func(t *testing.T, payload []byte) {
		var members map[string]json.RawMessage
		if json.Unmarshal(payload, &members) != nil {
			return
		}

		for name := range members {
			if name == "subscription" || copyKind(name) != "" {
				require.True(t, MayHaveAddresses(payload))
			}
		}
	})
}

func FuzzWithoutCopies(f *testing.F) {
	for payload := range withAndWithout {
		f.Add([]byte(payload))
		f.Add([]byte(payload[:len(payload)-2]))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		if Copies(payload) != nil {
			rest := WithoutCopies(payload, dropGone)
			require.True(t, json.Valid(rest))
			require.False(t, slices.ContainsFunc(Copies(rest), isGone))
		}
	})
}

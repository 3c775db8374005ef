package address

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestCleanRemovesStrayCharacters(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ channel, given, want string }{
		{email, "ann@example.com", "ann@example.com"},
		{email, "\tann@example.com\r\n", "ann@example.com"},
		{email, " ann@example.com ", "ann@example.com"},
		{email, "\ufeff\u00a0ann@example.com\u200b\u3000", "ann@example.com"},
		{email, "ann\u00ad.lee@exam\u00adple.com", "ann.lee@example.com"},
		{email, "ann\u200b@\u2060example\ufeff.com", "ann@example.com"},
		{email, "ann\u00a0@ example.com", "ann@example.com"},
		{email, "jürgen\u200d@bücher.example", "jürgen@bücher.example"},
		{email, "ann@example.com\u200e", "ann@example.com"},
		{email, "ann@\u0646\u0627\u0645\u0647\u200c\u0627\u06cc.example", "ann@\u0646\u0627\u0645\u0647\u200c\u0627\u06cc.example"},
		{email, " Ann Lee <ann\u200b@example.com > ", "Ann Lee <ann@example.com>"},
		// Only the provider can validate these.
		{email, "customer-17", "customer-17"},
		{email, " r+1 &% ", "r+1 &%"},
		{email, `"ann lee"@example.com`, `"ann lee"@example.com`},
		{email, "ann@example.com, bob@example.com", "ann@example.com, bob@example.com"},
		{email, "Ann Lee <>", "Ann Lee <>"},
		{email, "Ann@Example.com", "Ann@Example.com"},

		{sms, "+15550100", "+15550100"},
		{sms, "+1 (555) 010-0199", "+15550100199"},
		{sms, "\u202d+49\u00a030\u2011123\u20134.5\u202c", "+493012345"},
		{sms, "0171 123 45 67", "01711234567"},
		{sms, "+1 555\u202d 0100", "+15550100"},
		{sms, "0049 30 123", "004930123"},
		{sms, "+49 (0)30 123-456", "+49(0)30123456"},
		{sms, "(+49) ( 0 ) 30 123", "+49(0)30123"},
		{sms, "030/123 456", "030/123456"},
		{sms, " customer 17-a ", "customer 17-a"},
		{sms, "5550100@txt.example.com", "5550100@txt.example.com"},
		{sms, "- -", "- -"},
		{sms, "1234567890123456789012", "1234567890123456789012"},

		{"PUSH", " fcm:a-b c\u200bd\u2028 ", "fcm:a-b c\u200bd\u2028"},
		{"PUSH", "\ufeffAbC_1\u200b ", "AbC_1"},
		{"fax.2", " +49 30 1 ", "+49 30 1"},
		{"", "", ""},
		{email, " \u200b", ""},
	} {
		clean, rule := Clean(c.channel, c.given)
		require.Equal(t, c.want, clean, "%s %q", c.channel, c.given)
		require.Empty(t, rule, "%s %q", c.channel, c.given)
	}
}

func TestRecipientsInvalidForChannelAreRejected(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ channel, given, rule string }{
		{email, "ann lee@example.com", ruleBlank},
		{email, "ann@example.com\u00a0bob@example.com", ruleBlank},
		{email, "ann@exam ple.com", ruleBlank},
		{email, "ann\U000e0041@example.com", ruleBlank},
		{email, "Ann <ann lee@example.com>", ruleBlank},
		{email, "ann@", ruleParts},
		{email, "@example.com", ruleParts},
		{email, "ann @\u200b", ruleParts},
		{sms, "+15550100 +15550199", ruleNumber},
		{sms, "0171 1234567 0172 7654321", ruleNumber},
		{sms, "1 555 0100 1 555 010199", ruleNumber},
	} {
		clean, rule := Clean(c.channel, c.given)
		require.Equal(t, c.rule, rule, "%s %q", c.channel, c.given)
		require.NotContains(t, rule, clean)
	}
}

func TestDialledReturnsVariantsOfNumber(t *testing.T) {
	t.Parallel()
	require.Subset(t, Dialled("+4930123456"), []string{"4930123456", "004930123456", "030123456", "30123456", "+49030123456"})
	for _, other := range []string{"", "+", "+49", "4930123456", "+49(0)30123456", "+493012345678901234", "ann@example.com"} {
		require.Empty(t, Dialled(other), other)
	}
}

// Removing the mark would give a different address from the one that the user saw.
func TestCleanKeepsRightToLeftOverride(t *testing.T) {
	t.Parallel()
	for _, channel := range []string{email, sms, "PUSH"} {
		clean, _ := Clean(channel, "\u202emoc.elpmaxe@nna")
		require.Equal(t, "\u202emoc.elpmaxe@nna", clean, "for the caller to refuse")
	}
}

func TestTypicalRecipientDoesNotAllocate(t *testing.T) { // not parallel: the count covers all goroutines
	for channel, recipient := range map[string]string{email: "ann.lee@example.com", sms: "+4930123456", "PUSH": "fcm:Ab_1-c"} {
		require.Zero(t, testing.AllocsPerRun(100, func() { Clean(channel, recipient) }), channel)
	}
}

// FuzzClean checks that Clean removes only the documented characters, keeps the order and is idempotent.
func FuzzClean(f *testing.F) {
	for _, seed := range []string{"ann @example.com", "\ufeff+49 (0)30-1", "A <a\u00ad@b >", "\u202d(+1) ( 0 )2\u202c", "@", "\xff ", "<", "0)(0(0)"} {
		for _, channel := range []string{email, sms, "PUSH"} {
			f.Add(channel, seed)
		}
	}
	droppable := strings.Join(Dropped(), "") + directionMarks + lineEnds
	f.Fuzz(func(t *testing.T, channel, given string) {
		clean, rule := Clean(channel, given)
		again, ruleAgain := Clean(channel, clean)
		require.Equal(t, clean, again)
		require.Equal(t, rule, ruleAgain)
		if !utf8.ValidString(given) {
			require.Equal(t, given, clean)
			return
		}
		rest := clean
		for _, r := range given {
			if after, ok := strings.CutPrefix(rest, string(r)); ok {
				rest = after
			} else {
				require.Contains(t, droppable, string(r))
			}
		}
		require.Empty(t, rest)
	})
}

func BenchmarkClean(b *testing.B) {
	for name, recipient := range map[string]string{"as usual": "ann.lee@example.com", "pasted": "\ufeffann.lee@example.com "} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				Clean(email, recipient)
			}
		})
	}
}

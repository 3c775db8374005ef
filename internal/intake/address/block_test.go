package address

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBlockRuleRefusesOnlyWhatMatchesNobody(t *testing.T) {
	for _, c := range []struct {
		channel string
		rule    string
		texts   []string
	}{
		{"EMAIL", rulePattern, []string{
			"example.com", "Example.COM.", ".example.com", "bücher.example", "example.xn--p1ai", "https://example.com/", "a.example, b.example",
			"@example.com", "*@example.com", "%@example.com", ".*@example.com", "All <*@example.com>", "*.example.com", "ann@*", "ann@", "*",
		}},
		{"EMAIL.news", rulePattern, []string{"example.com", "@example.com"}},
		{"email", rulePattern, []string{"example.com"}},
		{"NEWSLETTER", rulePattern, []string{"*@example.com", "*"}},
		{"SMS", rulePattern, []string{"+44", "+44*", "+447700%"}},
		{"EMAIL", ruleNumberOnly, []string{"+14155550123"}},
		{"EMAIL.news", ruleList, []string{"a@example.com, b@example.com"}},
		{"SMS.marketing", ruleMailboxOnly, []string{"ann@example.com", "ann1@example.com"}},

		{"EMAIL", "", []string{
			"ann@example.com", "Ann Lee <ann@example.com>", "a*b@example.com", "ann%shop@example.com", "ann@localhost", "ann@example..com",
			"user-17", "user.17", "12345", "crm:ann.lee",
		}},
		{"SMS", "", []string{"+14155550123", "07700900123", "12345", "4155550123@sms.example", "user-17"}},
		{"CHAT", "", []string{"@news", "ann.example.social", "https://chat.example/hooks/1"}},
		{"EMAILS", "", []string{"ann.lee"}},
	} {
		for _, text := range c.texts {
			assert.Equal(t, c.rule, BlockRule(c.channel, text), "%s on %s", text, c.channel)
		}
	}
}

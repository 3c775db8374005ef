package topics

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestOfferAcceptsOnlyPatternsThatSelectItsTopics(t *testing.T) {
	t.Parallel()
	alone := Offer{"invoice.paid", "request.approved"}
	both := Offer{"invoice.paid", "request.approved", Own}

	for pattern, accepted := range map[string][3]bool{ // without an offer, alone and both
		"invoice.paid":      {false, true, true},
		"invoice.*":         {false, true, true},
		"request.a*":        {false, true, true},
		"request.*":         {true, false, true},
		"*":                 {true, false, true},
		"notification.sent": {true, false, true},
		"invoice.voided":    {},
		"invoice":           {},
		"":                  {},
		Own:                 {true, false, true},
		Application:         {false, true, true},
		"@*":                {},
	} {
		for i, offer := range []Offer{nil, alone, both} {
			assert.Equal(t, accepted[i], offer.CheckPattern(pattern) == nil, "%q in %v", pattern, offer)
		}
	}
}

func TestOfferNamesTheTopicsThatAFilterOnlySeemsToSelect(t *testing.T) {
	t.Parallel()
	offer := Offer{"invoice.paid", "request.approved", Own}
	require.Equal(t, []string{"request.approved"}, offer.Missed([]string{"request.*", "invoice.*"}))
	require.Empty(t, offer.Missed(offer.Expand(nil, nil)))
	require.Empty(t, offer.Missed([]string{"request.*", "request.approved"}))
	require.Empty(t, offer.Missed([]string{"notification.*"}))
	require.Empty(t, offer.Missed([]string{"request.*", Application}))
	require.Empty(t, offer.Missed([]string{Own}))
}

func TestWildcardExpandsToEveryOfferedTopic(t *testing.T) {
	t.Parallel()
	both := Offer{"invoice.paid", Own}
	all := []string{Own, Application}
	assert.Equal(t, all, both.Expand(nil, nil))
	assert.Equal(t, all, both.Expand([]string{"*"}, nil))
	assert.Equal(t, all, both.Expand([]string{"*", Application}, nil))
	assert.Equal(t, []string{Own}, both.Expand([]string{Own}, nil))

	assert.Equal(t, []string{Own}, Offer{}.Expand([]string{"*"}, nil))
	assert.Equal(t, all, Offer{}.Expand([]string{"*"}, all), "a client without the list removes nothing")
}

func TestOfferRefusesMalformedAndReservedTopics(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", "a b", "a*", "a\n", `a"`, "é", "-a", "@application", "webhook.test", "notifyq.a", strings.Repeat("a", 256)} {
		i, err := Offer{"orders/create", name}.Check()
		assert.Error(t, err, "%q", name)
		assert.Equal(t, 1, i, "%q", name)
	}
}

package topics

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func parse(t *testing.T, text string) Filter {
	t.Helper()
	filter, err := Parse(text)
	require.NoError(t, err)
	return filter
}

func TestTheLastMatchingPatternDecides(t *testing.T) {
	t.Parallel()
	paid, viewed := Topic{Name: "order.paid"}, Topic{Name: "order.viewed"}
	theirs, ours := Topic{Name: "contact.changed"}, Topic{Name: "contact.changed", Own: true}
	all := []Topic{paid, viewed, theirs, ours}

	for text, want := range map[string][]Topic{
		"":                        all,
		"order":                   nil,
		"order.*, -order.viewed":  {paid},
		"*,-order.*,order.viewed": {viewed, theirs, ours},
		"@application":            {paid, viewed, theirs},
		"@notifyq":                {ours},
		"contact.changed":         {theirs, ours},
	} {
		var taken []Topic
		for _, topic := range all {
			if parse(t, text).Takes(topic) {
				taken = append(taken, topic)
			}
		}
		require.Equal(t, want, taken, text)
	}
}

func TestLikelyMistakesAreRefused(t *testing.T) {
	t.Parallel()
	for _, text := range []string{" ", ",", " ,\n,", ",-a", "a,-", "a b", "*.paid", "order.>", "order.#", "-a", "@app", "a\x00", "\xff", strings.Repeat("a", MaxBytes+1)} {
		_, err := Parse(text)
		require.Error(t, err, "%q", text)
	}
}

func TestEmptyItemsAreSkipped(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"a*,-ab,", ",a*,,-ab", " a* , -ab , ", "a*,\r\n-ab,\r\n", "a*\n-ab\n"} {
		require.Equal(t, "a*,-ab", parse(t, text).String(), "%q", text)
	}
}

func TestForeignSyntaxIsReported(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		`order\..*`, `order\\..*`, `order..*`, `order-.*`, `.*`, `^order`, `^order\.paid$`, `order.+`,
		`order.\w+`, `order.[a-z]*`, `(a|b)`, `(a|b)\..*`, `*,-a|b`, `order.#.paid`, `order/+`, `order.%`,
	} {
		filter := parse(t, text)
		require.Equal(t, text, filter.String())
		require.Len(t, filter.Mistakes(), 1, text)
		require.Contains(t, filter.Mistakes()[0], "is not read as a regular expression")
	}

	right := `*,order.*,order*,-order.viewed,@notifyq,a/b:c,App\Events\*,App\Shipped,Order+Paid,$SYS.*,c#.built,заказ.*`
	require.Empty(t, parse(t, right).Mistakes())

	_, err := Parse("order.>")
	require.ErrorContains(t, err, "must use * as the wildcard")
}

func TestOverlaps(t *testing.T) {
	t.Parallel()
	for pair, want := range map[[2]string]bool{
		{"", "a"}:                             true,
		{"order.*", "order.eu.*"}:             true,
		{"order.*,-order.eu.*", "order.eu.*"}: false,
		{"@notifyq", "@application"}:          false,
		{"@notifyq", "order.*"}:               false,
		{"@notifyq", "notification.*"}:        true,
		{"@application", "notification.sent"}: false,
	} {
		require.Equal(t, want, parse(t, pair[0]).Overlaps(parse(t, pair[1])), pair)
	}
}

func FuzzAFilterAndItsRestDivideAllTopics(f *testing.F) {
	f.Add("order.*,-order.viewed", "order.viewed", false)
	f.Add("@notifyq", "a", true)
	f.Add("*,--a", "-a", false)
	f.Add("", "a", false)
	f.Add(",a,\n-b,", "a", false)
	f.Add(`^(a|b)\..*`, "a", false)
	f.Fuzz(func(t *testing.T, text, name string, own bool) {
		filter, err := Parse(text)
		if err != nil || len(text) > MaxBytes/2 {
			return
		}

		require.Equal(t, text == "", filter.IsZero())
		require.NotRegexp(t, `^,|,,|,$|\s`, filter.String(), "0.7.0 could not parse it")
		require.Len(t, filter.Rest().Mistakes(), len(filter.Mistakes()))

		rest := parse(t, filter.Rest().String())
		topic := Topic{Name: name, Own: own}
		require.NotEqual(t, filter.Takes(topic), rest.Takes(topic))
		require.False(t, filter.Overlaps(rest))
	})
}

func TestFilterMustNameForwardedRequests(t *testing.T) {
	t.Parallel()
	request := Topic{Name: "notifyq.forward.north.high", Own: true}
	ordinary := Topic{Name: request.Name}

	for text, takes := range map[string]bool{
		"":                                  false,
		"*,@notifyq,@application,notifyq.*": false,
		"*,-notifyq.forward.*":              false,
		"@forward,-notifyq.forward.north.*": false,
		"@forward":                          true,
		"@forward,-@notifyq":                true,
		"notifyq.forward.north.*":           true,
		"notifyq.forward.north.high":        true,
	} {
		filter, err := Parse(text)
		require.NoError(t, err)
		require.Equal(t, takes, filter.Takes(request), text)
		require.False(t, filter.Rest().TakesRequests(), text)
		require.NotEqual(t, filter.Takes(ordinary), filter.Rest().Takes(ordinary), text)
	}
}

func TestMixedFiltersTakeRequestsAndOtherTopics(t *testing.T) {
	t.Parallel()
	for text, mixed := range map[string]bool{
		"":                                  false,
		"*":                                 false,
		"*,@forward,-@forward":              false,
		"@forward":                          false,
		"*,-*,@forward":                     false,
		"notifyq.forward.north.*":           false,
		"@forward,-notifyq.forward.south.*": false,
		"*,@forward":                        true,
		"@application,@forward":             true,
		"@forward,@notifyq":                 true,
		"order.paid,notifyq.forward.*":      true,
	} {
		filter, err := Parse(text)
		require.NoError(t, err)
		require.Equal(t, mixed, filter.IsMixed(), text)
	}
}

func TestLoneWildcardTakesAll(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{"": true, " * ": true, "*,-order.*": false, "*,@forward": false, Own: false} {
		filter, err := Parse(text)
		require.NoError(t, err)
		require.Equal(t, want, filter.TakesAll(), "%q", text)
	}
}

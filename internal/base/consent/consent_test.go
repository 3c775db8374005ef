package consent_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/consent"
)

// history parses choices such as "news EMAIL on", oldest first. A star means all.
func history(lines ...string) consent.Choices {
	var all consent.Choices
	for _, line := range lines {
		fields := strings.Fields(line)
		all = all.With(consent.Choice{
			Category: strings.TrimPrefix(fields[0], "*"),
			Channel:  strings.Replace(fields[1], "*", consent.AllChannels, 1),
			State:    consent.State(fields[2]),
			At:       all.Next(),
		})
	}
	return all
}

func TestLatestChoiceThatSheHasNotWithdrawnDecides(t *testing.T) {
	t.Parallel()
	for lines, want := range map[string]consent.State{
		"offers EMAIL off, news SMS off":                    "",
		"news EMAIL off":                                    consent.Off,
		"news * off, news EMAIL.news on":                    consent.On,
		"news EMAIL.news on, * EMAIL off":                   consent.Off,
		"news EMAIL on, news * off, news * cleared":         consent.On,
		"news EMAIL off, news * cleared":                    "",
		"news * off, news EMAIL cleared":                    "",
		"news EMAIL off, news EMAIL.news cleared":           consent.Off,
		"news EMAIL off, * EMAIL cleared":                   consent.Off,
		"* EMAIL off, news * cleared":                       consent.Off,
		"* EMAIL.news off, * EMAIL cleared":                 "",
		"news * cleared, news EMAIL off":                    consent.Off,
		"news EMAIL on, news EMAIL off, news * cleared":     "",
		"news * off, news SMS cleared, offers * cleared":    consent.Off,
		"* EMAIL off, news EMAIL on, * EMAIL.other cleared": consent.On,
	} {
		all := history(strings.Split(lines, ", ")...)
		assert.Equal(t, want, all.Decide("News", "EMAIL.news").State, lines)

		slices.Reverse(all)
		assert.Equal(t, want, all.Decide("News", "EMAIL.news").State, "reversed: %s", lines)
	}
}

func TestOptOutWinsATie(t *testing.T) {
	t.Parallel()
	all := history("news EMAIL on", "* EMAIL off", "* EMAIL.news cleared")
	for i := range all {
		all[i].At = time.UnixMicro(10)
	}

	require.False(t, all.Allows("news", "EMAIL.news", true))
	slices.Reverse(all)
	require.False(t, all.Allows("news", "EMAIL.news", true))
}

func TestClearWithdrawsEveryListedOptOutOfItsCategoryOnly(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	things := []string{"news EMAIL", "news EMAIL.news", "news SMS", "news *", "* EMAIL", "* EMAIL.news"}

	for range 2000 {
		var lines []string
		for range 6 {
			thing := things[r.IntN(len(things))]
			states := []string{"off", "off", "cleared", "on"}
			if strings.Contains(thing, "*") {
				states = states[:3]
			}
			lines = append(lines, thing+" "+states[r.IntN(len(states))])
		}

		all := history(lines...)
		for _, off := range all.OptOuts("EMAIL") {
			after := all
			for _, c := range all.Clear(off.Category, off.Channel, "operator") {
				after = after.With(c)
			}

			require.Empty(t, after.OptOuts("EMAIL").Find(off.Category, off.Channel).State, lines)
			require.Equal(t, all.Decide("news", "SMS"), after.Decide("news", "SMS"), lines)
		}
	}
}

package timing_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/timing"
)

var printedTimes = map[string][]string{
	"2030-03-05 11:00:00 +0100": {
		"2030-03-05T11:00+01:00", "2030-03-05 11:00:00 +0100", "2030-03-05 11:00:00+01", "2030-03-05 11:00:00.0000000 +01:00",
		"2030-03-05 11:00:00 +0100 CET", "2030-03-05 11:00:00 +0100 CET m=+0.000012", "2030-03-05 11:00:00 +0100 +01",
		"2030-03-05T11:00+01:00[Europe/Berlin]", "2030-03-05T11:00:00+01:00[Europe/Berlin][u-ca=iso8601]", "20300305T110000+0100",
		"Tue Mar 05 2030 11:00:00 GMT+0100 (Mitteleuropäische Normalzeit)", "Tue, 5 Mar 2030 11:00:00 +0100 (CET)",
		"Tue, 05 Mar 2030 11:00:00.000000000 CET +01:00", "Tue Mar 5 11:00:00 2030 +0100", "Tue Mar 05 11:00:00 GMT+01:00 2030",
		"2030-03-05 11:00:00 CET+0100",
		"05/Mar/2030:11:00:00 +0100", "2030/03/05 11:00:00 +0100", "March 5, 2030 at 11:00:00\u202fAM GMT+1", " 2030-03-05T11:00+01:00\n",
	},
	"2030-03-05 00:30:00 UTC": {
		"2030-03-05t00:30:00z", "2030-03-05 00:30:00 UTC", "2030-03-05T00:30Z[UTC]", "2030-03-05 00:30:00 +0000 UTC", "20300305T003000Z",
		"Tue, 05 Mar 2030 00:30:00 GMT", "Tue Mar  5 00:30:00 UTC 2030", "Tue 05 Mar 2030 12:30:00 AM UTC", "2030-03-05T0:30:00-00:00",
	},
	"2030-03-05 23:00:00.123456789 -0330": {"2030-03-05T23:00:00,123456789012-03:30", "Mar 5, 2030, 11:00:00.123456789 PM GMT-3:30"},
}

func TestParseKeepsTheOffsetOfWhatProgramsPrint(t *testing.T) {
	t.Parallel()
	for want, texts := range printedTimes {
		for _, text := range texts {
			got, ok := timing.Parse(text)
			assert.True(t, ok, text)
			assert.Equal(t, want, got.Format("2006-01-02 15:04:05.999999999 MST"), text)
		}
	}
	for _, text := range []string{"2030-03-05", "2030/3/5", "Tue Mar 05 2030", "March 5, 2030", "5 March 2030", "05-MAR-2030"} {
		got, hasClock, ok := timing.ParseDateOrTime(text)
		assert.True(t, ok && !hasClock, text)
		assert.Equal(t, time.Date(2030, 3, 5, 0, 0, 0, 0, time.UTC), got, text)
	}
}

func TestParseRefusesWhatIsAmbiguousOrImpossible(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"", "2030-03-05T11:00:00", "2030-03-05 11:00 CST", "Tue Mar  5 11:00:00 CET 2030", "Tue, 05 Mar 2030 11:00:00 EST", "01/02/2030",
		"01/02/2030 11:00 +0100", "05.03.2030", "1898935200", "20300305", "2030-03-05T11:00[Europe/Berlin]", "2030-03-05 11:00 EST+5",
		"05 Mar 30 11:00 +0100", "Mon, 05 Mar 2030 11:00:00 GMT", "2030-02-30", "2030-13-01", "2030-00-01", "5 Foo 2030", "2030-03-05T24:00Z",
		"2030-03-05T11:60Z", "2030-03-05 13:00 PM UTC", "2030-03-05T11:00+99:00", "2030-03-05T11:00+1", "2030-03-05 11:00:00+00 BC",
		"2030-03-05T11:00Z and more", "2030-03-05T11:00Z (" + strings.Repeat("x", 200) + ")",
	} {
		_, _, ok := timing.ParseDateOrTime(text)
		assert.False(t, ok, text)
	}
	_, ok := timing.Parse("2030-03-05")
	assert.False(t, ok)
}

// Parse agrees with package time wherever that can read the text, and reads its own result.
func FuzzParse(f *testing.F) {
	for _, texts := range printedTimes {
		for _, text := range texts {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, ok := timing.Parse(text)
		for _, offset := range []string{"Z07:00", "Z0700", "Z07"} {
			if want, err := time.Parse("2006-01-02T15:04:05"+offset, strings.Replace(text, " ", "T", 1)); err == nil && len(text) <= 200 {
				require.True(t, ok && got.Equal(want), "got %v, want %v", got, want)
			}
		}
		if _, offset := got.Zone(); ok && max(offset, -offset) < 24*3600 && offset%60 == 0 {
			again, ok := timing.Parse(got.String())
			require.True(t, ok && again.Equal(got), got)
		}
	})
}

package address

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

var nationalNumbers = map[string]string{
	"0171 1234567": "+491711234567", "(0)171/1234567": "+491711234567", "011 49 171 1234567": "+491711234567",
	"(415) 555-0123": "+14155550123", "1-415-555-0123": "+14155550123", "07700 900123": "+447700900123",
	"06.12.34.56.78": "+33612345678", "06 1234 5678": "+390612345678", "8 (912) 345-67-89": "+79123456789",
	"812 345 67 89": "+78123456789", "06 20 123 4567": "+36201234567", "087 123 4567": "+353871234567",
}

func TestNationalAndInternationalNumbersMatch(t *testing.T) {
	t.Parallel()
	for national, international := range nationalNumbers {
		require.Contains(t, Internationals(Number(national)), international)
		require.Contains(t, Formats(international), Number(national))
	}
	require.NotContains(t, Internationals("711234567"), "+491711234567", "a suffix is another number")
}

func TestIDsAreNeitherNumbersNorMailboxes(t *testing.T) {
	t.Parallel()
	for _, id := range []string{"", "12345", "user-1234567", "@ann", "@ann:example.org", "https://u@example.com/Path"} {
		require.Empty(t, Number(id), id)
		require.Empty(t, Mailbox(id), id)
	}
}

func TestPastedPunctuationIsIgnored(t *testing.T) {
	t.Parallel()
	for _, format := range []string{"%s,", "%s;", "%s.", `"%s",`, "'%s'", "“%s”", "(%s)"} {
		require.Equal(t, "o'neil@example.com", Mailbox(fmt.Sprintf(format, "O'Neil@example.com")), format)
		require.Equal(t, "+491711234567", Number(fmt.Sprintf(format, "+49 171 1234567")), format)
	}
}

func FuzzNumber(f *testing.F) {
	for national, international := range nationalNumbers {
		f.Add(national)
		f.Add(international)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if number := Number(text); number != "" {
			require.Empty(t, Mailbox(text))
			require.Contains(t, Formats(number), number)
			require.Less(t, len(Internationals(number)), 500)
		}
	})
}

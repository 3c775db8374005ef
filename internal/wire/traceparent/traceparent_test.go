package traceparent

import (
	"strings"
	"testing"
)

func TestValidAcceptsOnlyWellFormedValues(t *testing.T) {
	t.Parallel()
	const trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	for text, want := range map[string]bool{
		trace: true, "cc" + trace[2:]: true,
		"": false, "00-SECRET": false, trace + "-x": false, trace + "\n": false, " " + trace: false, trace[1:]: false,
		strings.ToUpper(trace): false, strings.ReplaceAll(trace, "-", "_"): false,
	} {
		if Valid(text) != want {
			t.Errorf("%q: %t", text, !want)
		}
	}
}

// FuzzValid compares Valid with a field-by-field check.
func FuzzValid(f *testing.F) {
	for _, text := range []string{
		"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
		"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\r\nX: y", "", "---",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fields := strings.Split(text, "-")
		want := len(fields) == 4
		for i, digits := range []int{2, 32, 16, 2} {
			want = want && len(fields[i]) == digits && strings.Trim(fields[i], "0123456789abcdef") == ""
		}
		if Valid(text) != want {
			t.Errorf("%q: %t", text, !want)
		}
	})
}

// Package suggest helps to suggest corrections for misspelled names.
package suggest

import (
	"slices"
	"strings"
)

// Closest returns the known name that name is most likely a misspelling of, or "". Differences in case do not count. A name
// of 3 to 5 bytes may have one mistake, and a longer one two.
func Closest(name string, known []string) string {
	name = strings.ToLower(strings.TrimSpace(name))
	maxMistakes := min(len(name)/3, 2)

	closest := ""
	least := maxMistakes + 1
	for _, candidate := range known {
		lower := strings.ToLower(candidate)
		lengthDifference := max(len(name)-len(lower), len(lower)-len(name))
		if lengthDifference >= least {
			continue
		}

		d := Distance(name, lower)
		if d == 2 && slices.Equal(sorted(name), sorted(lower)) { // swapped letters are one mistake
			d = 1
		}
		if d < least {
			closest = candidate
			least = d
		}
	}

	return closest
}

func sorted(s string) []byte { return slices.Sorted(slices.Values([]byte(s))) }

// Distance returns the Levenshtein distance between a and b, in bytes.
func Distance(a, b string) int {
	// After i bytes of a, row[j] is the distance between a[:i] and b[:j].
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}

	return row[len(b)]
}

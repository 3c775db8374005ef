package released_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
)

// settingNames are the environment variables, which both binaries take, as the help lists them.
func settingNames(t *testing.T) surface {
	var help strings.Builder
	settings.Help(&help)
	found := make(surface)
	row := regexp.MustCompile(`(?m)^  ([A-Z_<>]+) +(\S+) +.* \((.*)\)$`)
	for _, columns := range row.FindAllStringSubmatch(help.String(), -1) {
		name := columns[1]
		fallback := columns[2]
		form := columns[3]
		found.add(name, formWords(form)...)
		if fallback != "-" {
			found.add(name, "default "+fallback)
		}
	}
	for _, role := range []settings.Role{settings.RoleAPI, settings.RoleWorker} {
		_, err := settings.Load(nil, settings.Options{Role: role})
		require.Error(t, err)
		for _, line := range regexp.MustCompile(`(?m)^([A-Z_]+): is required`).FindAllStringSubmatch(err.Error(), -1) {
			found.add(line[1], "required")
		}
	}
	return found
}

// formWords extracts a number's limits or a choice's values. Other forms are free text and are ignored.
func formWords(form string) (words []string) {
	if limits := regexp.MustCompile(`^([0-9.]+) to ([0-9.]+)`).FindStringSubmatch(form); limits != nil {
		return []string{"from " + limits[1], "to " + limits[2]}
	}
	if regexp.MustCompile(`^[a-z]+(, [a-z]+)* or [a-z]+$`).MatchString(form) {
		for word := range strings.SplitSeq(strings.ReplaceAll(form, " or ", ", "), ", ") {
			words = append(words, "takes "+word)
		}
	}
	return words
}

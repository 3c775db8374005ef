package notifyqtest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// waiversOf returns the reason for each check that h waives.
func waiversOf(h ProviderHarness) map[string]string {
	if w, ok := h.(interface{ Waivers() map[string]string }); ok {
		return w.Waivers()
	}
	return nil
}

func validateWaivers(waivers map[string]string) error {
	var names []string
	for _, check := range providerChecks() {
		names = append(names, check.name)
	}

	var errs []error
	for _, name := range slices.Sorted(maps.Keys(waivers)) {
		switch {
		case !slices.Contains(names, name):
			errs = append(errs, fmt.Errorf("invalid harness: cannot waive the unknown check %q", name))
		case strings.TrimSpace(waivers[name]) == "":
			errs = append(errs, fmt.Errorf("invalid harness: the waiver of %s needs a reason", name))
		}
	}
	if len(errs) == 0 {
		return nil
	}

	return fmt.Errorf("%w\nThe checks are:\n\t%s", errors.Join(errs...), strings.Join(names, "\n\t"))
}

// runWithWaiver returns the contract violations. If h waives them, it skips t instead, so that the check does not show as passed.
func (c providerCheck) runWithWaiver(t *testing.T, h ProviderHarness) error {
	tr := c.run(t.Context(), h, defaultLimits())
	if tr.note != "" {
		t.Log(tr.note)
	}

	violations := tr.joinedError()
	reason := strings.TrimSpace(waiversOf(h)[c.name])
	if reason == "" {
		return violations
	}
	if violations == nil {
		return fmt.Errorf("invalid harness: the check found nothing to waive, so remove its waiver %q", reason)
	}

	t.Skipf("waived: %s\n%v", reason, violations)
	return nil
}

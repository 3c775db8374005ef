package diagnose

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const maxSettingProblems = 20

// processValue is one process's value of a setting.
type processValue struct {
	*store.Process
	fingerprints []string
	ofRelay      bool
}

// settingProblems reports each setting on which running processes disagree, once.
func (s *snapshot) settingProblems() []notifyqtype.Problem {
	byKey := map[registration.Key][]processValue{}
	for i := range s.processes {
		for _, setting := range s.processes[i].Settings {
			value := processValue{Process: &s.processes[i], fingerprints: setting.Fingerprints, ofRelay: setting.OfRelay}
			byKey[setting.Key] = append(byKey[setting.Key], value)
		}
	}

	keys := slices.SortedFunc(maps.Keys(byKey), func(a, b registration.Key) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Field, b.Field), cmp.Compare(a.Channel, b.Channel))
	})

	var problems []notifyqtype.Problem
	reported := map[string]bool{}
	for _, key := range keys {
		values, how, do := s.firstDisagreement(key.Rule, byKey[key])
		if how == "" || reported[key.Name] || len(problems) == maxSettingProblems {
			continue
		}

		reported[key.Name] = true
		problem := notifyqtype.Problem{
			Code:    notifyqtype.ProblemSettingsDiffer,
			Level:   notifyqtype.HealthWarning,
			Channel: notifyqtype.Channel(key.Channel),
			Count:   len(values),
			Text:    key.Name,
		}

		if key.Field != "" {
			problem.Text += " (" + key.Field + " in Go)"
		}

		problem.Text += " differs between processes: " + how + "."
		problem.Do = do + " If a deployment is changing the setting, this clears when it finishes."
		problems = append(problems, problem)
	}

	return problems
}

// firstDisagreement also returns the values that were compared.
func (s *snapshot) firstDisagreement(rule registration.Rule, all []processValue) (values []processValue, how, do string) {
	for _, values := range competingValues(all) {
		if how, do := s.disagreement(rule, values); how != "" {
			return values, how, do
		}
	}
	return nil, "", ""
}

// disagreement describes how values break their rule, and what to do. Both are empty if the processes agree.
func (s *snapshot) disagreement(rule registration.Rule, values []processValue) (how, do string) {
	switch rule {
	case registration.Equal:
		differs := func(value processValue) bool { return !slices.Equal(value.fingerprints, values[0].fingerprints) }
		if slices.ContainsFunc(values, differs) {
			return describeValues(values), "Give these processes the same value, and restart those that change."
		}
	case registration.Overlap:
		sharedByAll := func(fingerprint string) bool { return len(withoutFingerprint(values, fingerprint)) == 0 }
		if !slices.ContainsFunc(values[0].fingerprints, sharedByAll) {
			return describeValues(values), "Give these processes one secret in common. To rotate it, list the new and the old secret."
		}
	case registration.Keyring:
		return s.missingKey(values), "Give the API and the workers the same keys. Keep every key that has encrypted a secret."
	case registration.Describes, registration.Destination:
	}

	return "", ""
}

// missingKey finds a key that encrypts and that workers lack. Workers without any key leave tenants' webhooks to the others.
func (s *snapshot) missingKey(values []processValue) string {
	holders := slices.DeleteFunc(slices.Clone(values), func(value processValue) bool { return len(value.fingerprints) == 0 })
	readers := slices.DeleteFunc(slices.Clone(holders), notWorker)

	// A process whose settings are unknown may have the keys.
	apiHasKeys := slices.ContainsFunc(holders, func(value processValue) bool { return value.Role == store.RoleAPI })
	unknown := slices.ContainsFunc(s.processes, func(p store.Process) bool { return p.Settings == nil })
	if len(readers) == 0 && apiHasKeys && !unknown {
		readers = slices.DeleteFunc(slices.Clone(values), notWorker)
	}

	for _, h := range holders {
		// A process encrypts with its first key.
		key := h.fingerprints[0]
		if without := withoutFingerprint(readers, key); len(without) > 0 {
			writers := slices.DeleteFunc(holders, func(value processValue) bool { return value.fingerprints[0] != key })
			return processNames(without) + " cannot decrypt the webhook secrets from " + processNames(writers)
		}
	}
	return ""
}

func notWorker(value processValue) bool { return value.Role != store.RoleWorker }

func withoutFingerprint(values []processValue, fingerprint string) []processValue {
	return slices.DeleteFunc(slices.Clone(values), func(value processValue) bool {
		return slices.Contains(value.fingerprints, fingerprint)
	})
}

// describeValues names the processes that have each value, starting with the most common value.
func describeValues(values []processValue) string {
	var groups [][]processValue
	var unset []processValue
	for _, value := range values {
		i := slices.IndexFunc(groups, func(g []processValue) bool {
			return slices.Equal(g[0].fingerprints, value.fingerprints)
		})
		switch {
		case len(value.fingerprints) == 0:
			unset = append(unset, value)
		case i < 0:
			groups = append(groups, []processValue{value})
		default:
			groups[i] = append(groups[i], value)
		}
	}

	slices.SortStableFunc(groups, func(a, b []processValue) int { return cmp.Compare(len(b), len(a)) })
	var parts []string
	for i, g := range groups[:min(len(groups), maxNamedWorkers)] {
		switch {
		case len(groups) == 1:
			parts = append(parts, "set on "+processNames(g))
		case i == 0:
			parts = append(parts, "one value on "+processNames(g))
		default:
			parts = append(parts, "another on "+processNames(g))
		}
	}

	if more := len(groups) - maxNamedWorkers; more > 0 {
		parts = append(parts, countNoun(more, "more value"))
	}
	if len(unset) > 0 {
		parts = append(parts, "not set on "+processNames(unset))
	}

	return strings.Join(parts, "; ")
}

func processNames(values []processValue) string {
	names := make([]string, len(values))
	for i, value := range values {
		names[i] = strings.TrimSpace(value.Role + " " + value.Name)
	}
	return workerNames(names)
}

// skippedProblems reports tenants' endpoints whose deliveries wait because a worker could not build their requests.
func (s *snapshot) skippedProblems() []notifyqtype.Problem {
	var problems []notifyqtype.Problem
	for _, e := range s.skipped {
		endpoint := "webhook endpoint " + e.Name
		if s.tenant == nil && e.Tenant != "" {
			endpoint += " of tenant " + e.Tenant
		}

		p := notifyqtype.Problem{
			Level:    notifyqtype.HealthWarning,
			Tenant:   e.Tenant,
			Endpoint: e.Name,
			Count:    e.Deliveries,
			Since:    e.Since,
			Text:     "Deliveries to " + endpoint + " are waiting, because a worker cannot ",
		}

		switch e.Reason {
		case store.HeadersFailed:
			p.Code = notifyqtype.ProblemHeadersFailing
			p.Text += "prepare their headers."
			p.Do = "Find webhook.headers_failed in the workers' logs. Then fix TENANT_WEBHOOK_HEADERS (TenantWebhooks.Headers in Go)."
		case store.HeadersUnreadable:
			p.Code = notifyqtype.ProblemSecretUnreadable
			p.Text += "decrypt its headers."
			p.Do = "Add the key that encrypted them to the workers' ENCRYPTION_KEYS, or set the endpoint's headers again."
		default:
			p.Code = notifyqtype.ProblemSecretUnreadable
			p.Text += "decrypt its secret."
			p.Do = "Add the key that encrypted it to the workers' ENCRYPTION_KEYS. If that key is lost, rotate the endpoint's secret."
		}
		problems = append(problems, p)
	}

	return problems
}

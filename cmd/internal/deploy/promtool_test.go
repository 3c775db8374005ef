package deploy_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// promtool runs Prometheus's rule checker. If it is not installed, the test fails in CI and is skipped elsewhere.
func promtool(t *testing.T, args ...string) {
	t.Helper()
	program, err := exec.LookPath("promtool")
	if err != nil {
		const reason = "needs promtool on PATH, from Debian's package prometheus"
		if os.Getenv("CI") == "true" {
			t.Fatal(reason)
		}
		t.Skip(reason)
	}
	output, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	require.NoError(t, err, "%s", output)
}

type recording struct {
	Record, Expr string
}

type recordings struct {
	Name  string
	Rules []recording
}

// Promtool reads no dashboards, so each expression becomes a recording rule.
func TestPrometheusParsesAlertsAndDashboard(t *testing.T) {
	t.Parallel()
	var groups []recordings
	for _, panel := range dashboardOf(t).Panels {
		group := recordings{Name: fmt.Sprintf("panel %d, %s", panel.ID, panel.Title)}
		for _, target := range panel.Targets {
			group.Rules = append(group.Rules, recording{Record: "target_" + target.RefID, Expr: withVariables(target.Expr)})
		}
		groups = append(groups, group)
	}
	promtool(t, "check", "rules", pathOf("deploy/prometheus-alerts.yaml"), writeYAML(t, map[string][]recordings{"groups": groups}))
}

func writeYAML[T any](t *testing.T, document T) (name string) {
	t.Helper()
	text, err := yaml.Marshal(document)
	require.NoError(t, err)
	name = filepath.Join(t.TempDir(), "file.yaml")
	require.NoError(t, os.WriteFile(name, text, 0o600))
	return name
}

// ruleTests is the input of "promtool test rules".
type ruleTests struct {
	RuleFiles []string `yaml:"rule_files"`
	Interval  string   `yaml:"evaluation_interval"`
	Tests     []scenario
}

type scenario struct {
	Name, Interval string
	Series         []struct{ Series, Values string } `yaml:"input_series"`
	Alerts         []expectation                     `yaml:"alert_rule_test"`
}

type expectation struct {
	Name string                         `yaml:"alertname"`
	At   string                         `yaml:"eval_time"`
	Want []map[string]map[string]string `yaml:"exp_alerts"`
}

const ruleTestFile = "deploy/prometheus-alerts-test.yaml"

// promtool evaluates every loaded rule at every step, so each scenario gets only the rules that it checks.
func TestAlertsFire(t *testing.T) {
	t.Parallel()
	file, all := decode[ruleTests](t, read(t, ruleTestFile)), alerts(t)
	require.Equal(t, []string{"prometheus-alerts.yaml"}, file.RuleFiles)
	args := []string{"test", "rules"}
	for _, s := range file.Tests {
		checked := slices.DeleteFunc(slices.Clone(all), func(a alert) bool {
			return !slices.ContainsFunc(s.Alerts, func(e expectation) bool { return e.Name == a.Alert })
		})
		rules := writeYAML(t, ruleFile{Groups: []ruleGroup{{Name: "checked", Rules: checked}}})
		args = append(args, writeYAML(t, ruleTests{RuleFiles: []string{rules}, Interval: file.Interval, Tests: []scenario{s}}))
	}
	promtool(t, args...)
}

// An expectation of silence also passes for an alert that does not exist or can never fire.
func TestScenariosCoverFiringAndSilence(t *testing.T) {
	t.Parallel()
	file, all := decode[ruleTests](t, read(t, ruleTestFile)), alerts(t)
	raised, silent := make(map[string]bool), make(map[string]bool)
	for _, test := range file.Tests {
		for _, a := range test.Alerts {
			require.True(t, slices.ContainsFunc(all, func(r alert) bool { return r.Alert == a.Name }), "no rule raises %s", a.Name)
			if len(a.Want) > 0 {
				raised[a.Name] = true
			} else {
				silent[a.Name] = true
			}
		}
	}
	require.NotEmpty(t, raised)
	require.Equal(t, raised, silent)
}

// Processes keep exporting their last sample during an outage. Here the database is down from minute 5 to minute 15.
func TestOverviewShowsADatabaseOutage(t *testing.T) {
	t.Parallel()
	type object = map[string]any
	series := []object{
		{"series": `notifyq_sample_age_seconds`, "values": "0x10 30+30x19 0x10"},
		{"series": `notifyq_sample_failures_total`, "values": "0x10 30+30x19 600x10"},
		{"series": `notifyq_queue_lag_seconds`, "values": "1x40"},
		{"series": `notifyq_jobs{status="pending"}`, "values": "1x40"},
		{"series": `notifyq_jobs{status="dead_lettered"}`, "values": "1x40"},
		{"series": `notifyq_outbox_events{state="parked"}`, "values": "1x40"},
		{"series": `notifyq_outbox_disabled_endpoints`, "values": "1x40"},
	}
	one := []object{{"labels": "{}", "value": 1}}
	duringOutage := map[string][]object{
		"Database":           {{"labels": "{}", "value": 0}},
		"Queue lag":          nil,
		"Pending":            nil,
		"Dead letters":       nil,
		"Parked events":      nil,
		"Disabled endpoints": nil,
	}

	var checks []object
	for _, panel := range dashboardOf(t).Panels {
		want, listed := duringOutage[panel.Title]
		if !listed || panel.Type != "stat" {
			continue
		}

		delete(duringOutage, panel.Title)
		require.True(t, panel.Targets[0].Instant, "%s would show the last value before the outage", panel.Title)

		expr := withVariables(panel.Targets[0].Expr)
		checks = append(checks,
			object{"expr": expr, "eval_time": "4m", "exp_samples": one},
			object{"expr": expr, "eval_time": "10m", "exp_samples": want},
			object{"expr": expr, "eval_time": "16m", "exp_samples": one})
	}
	require.Empty(t, duringOutage, "tiles are missing")

	test := object{"interval": "30s", "input_series": series, "promql_expr_test": checks}
	promtool(t, "test", "rules", writeYAML(t, object{"tests": []object{test}}))
}

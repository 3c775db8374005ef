package deploy_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/manual"
)

type ruleFile struct{ Groups []ruleGroup }

type ruleGroup struct {
	Name  string
	Rules []alert
}

type alert struct {
	Alert, Expr, For string
	Labels           struct{ Severity string }
	Annotations      struct {
		Summary    string
		RunbookURL string `yaml:"runbook_url"`
	}
}

func alerts(t *testing.T) (all []alert) {
	t.Helper()
	for _, group := range decode[ruleFile](t, read(t, "deploy/prometheus-alerts.yaml")).Groups {
		require.NotEmpty(t, group.Name)
		all = append(all, group.Rules...)
	}
	require.NotEmpty(t, all)
	return all
}

const runbookURL = "https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#"

func TestAlertsUseExportedMetricsAndAreDocumented(t *testing.T) {
	t.Parallel()
	exported, page := scraped(t), read(t, "docs/reference/alerts.md")
	seen := make(map[string]bool)
	for _, a := range alerts(t) {
		require.False(t, seen[a.Alert], "%s is there twice", a.Alert)
		seen[a.Alert] = true
		_, err := exported.check(a.Expr)
		require.NoError(t, err, a.Alert)
		pending, err := time.ParseDuration(a.For)
		require.NoError(t, err, a.Alert)
		require.Positive(t, pending, a.Alert)
		require.Contains(t, []string{"page", "ticket"}, a.Labels.Severity, a.Alert)
		require.NotEmpty(t, a.Annotations.Summary, a.Alert)
		require.Equal(t, runbookURL+strings.ToLower(a.Alert), a.Annotations.RunbookURL)
		require.True(t, strings.Contains(page, "\n### "+a.Alert+"\n"), "%s is not documented", a.Alert)
	}
	for _, section := range regexp.MustCompile(`(?m)^### (.+)$`).FindAllStringSubmatch(page, -1) {
		require.True(t, seen[section[1]], "%s is documented but has no rule", section[1])
	}
}

var update = flag.Bool("update", false, "regenerate the metrics in docs/reference/monitoring.md")

func TestReferenceMatchesMetrics(t *testing.T) {
	t.Parallel()
	text := exposition(t)
	exported := parsed(text)
	var table strings.Builder
	table.WriteString("| Metric | Type | Labels | Description |\n|---|---|---|---|\n")
	for _, family := range regexp.MustCompile(`(?m)^# HELP (notifyq_\w+) (.+)\n# TYPE \w+ (\w+)$`).FindAllStringSubmatch(text, -1) {
		name := family[1]
		help := family[2]
		kind := family[3]
		series := name
		if kind == "histogram" {
			series += "_count"
		}
		var labels []string
		for _, label := range slices.Sorted(maps.Keys(exported[series])) {
			labels = append(labels, "`"+label+"`")
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s | %s |\n", name, kind, strings.Join(labels, ", "), help)
	}
	histogramSuffix := regexp.MustCompile(`_(bucket|sum|count)$`)
	for name := range exported {
		if strings.HasPrefix(name, "notifyq_") {
			require.Contains(t, table.String(), "`"+histogramSuffix.ReplaceAllString(name, "")+"`")
		}
	}
	manual.Tables{
		Page:    pathOf("docs/reference/monitoring.md"),
		Command: "go test ./cmd/internal/deploy -run TestReference -update",
		Text:    table.String(),
	}.Check(t, *update)
}

func TestRunbookNamesEveryProblem(t *testing.T) {
	t.Parallel()
	page := read(t, "docs/reference/alerts.md")
	codes := regexp.MustCompile(`ProblemCode = "(\w+)"`).FindAllStringSubmatch(read(t, "notifyqtype/health.go"), -1)
	require.Greater(t, len(codes), 30)
	for _, code := range codes {
		require.True(t, strings.Contains(page, "`"+code[1]+"`"), "%s is not documented", code[1])
	}
}

// The on-call operator needs a first command to run.
func TestRunbookNamesACommandForEachAlert(t *testing.T) {
	t.Parallel()
	page, commands := read(t, "docs/reference/alerts.md"), read(t, "cmd/internal/cli/commands.go")
	for _, a := range alerts(t) {
		_, section, _ := strings.Cut(page, "\n### "+a.Alert+"\n")
		section, _, _ = strings.Cut(section, "\n#")
		command := regexp.MustCompile("`notifyq ([a-z]+)").FindStringSubmatch(section)
		require.NotNil(t, command, a.Alert)
		require.Contains(t, commands, command[1]+"Command()", a.Alert)
	}
}

type dashboard struct {
	Title, UID string
	Templating struct {
		List []struct{ Name string }
	}
	Panels []struct {
		ID      int
		Type    string
		Title   string
		GridPos struct{ H, W, X, Y int }
		Targets []struct {
			Expr, RefID string
			Instant     bool
		}
		FieldConfig struct {
			Defaults struct{ NoValue string }
		}
	}
}

func dashboardOf(t *testing.T) (d dashboard) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(read(t, "deploy/grafana-dashboard.json")), &d))
	require.NotEmpty(t, d.Panels)
	return d
}

func TestDashboardShowsEveryMetricAndNoOther(t *testing.T) {
	t.Parallel()
	exported := scraped(t)
	ids, shown := make(map[int]bool), make(map[string]bool)
	for _, panel := range dashboardOf(t).Panels {
		require.False(t, ids[panel.ID], "two panels have the id %d", panel.ID)
		ids[panel.ID] = true
		require.LessOrEqual(t, panel.GridPos.X+panel.GridPos.W, 24, panel.Title)
		if panel.Type != "row" {
			require.NotEmpty(t, panel.Targets, panel.Title)
		}
		for _, target := range panel.Targets {
			used, err := exported.check(target.Expr)
			require.NoError(t, err, panel.Title)
			for _, name := range used {
				shown[name] = true
			}
		}
	}
	for name := range exported {
		base := strings.TrimSuffix(strings.TrimSuffix(name, "_sum"), "_count")
		if strings.HasPrefix(name, "notifyq_") && !shown[name] && !shown[base+"_bucket"] {
			t.Errorf("no panel shows %s", name)
		}
	}
}

// Every process exports the same database values, so a sum would overcount.
func TestDatabaseMetricsAreNotSummed(t *testing.T) {
	t.Parallel()
	var exprs []string
	for _, a := range alerts(t) {
		exprs = append(exprs, a.Expr)
	}
	for _, panel := range dashboardOf(t).Panels {
		for _, target := range panel.Targets {
			exprs = append(exprs, target.Expr)
		}
	}
	checked := 0
	for _, expr := range exprs {
		for _, name := range []string{"notifyq_jobs{", "notifyq_queue_lag", "notifyq_outbox_", "notifyq_channel_"} {
			if strings.Contains(expr, name) {
				require.True(t, strings.HasPrefix(expr, "max"), expr)
				checked++
			}
		}
	}
	require.Greater(t, checked, 10)
}

func TestOnlyThePanelOfHoldsSaysNoHolds(t *testing.T) {
	t.Parallel()
	for _, panel := range dashboardOf(t).Panels {
		if panel.FieldConfig.Defaults.NoValue == "No holds" {
			require.Equal(t, "Holds", panel.Title)
		}
	}
}

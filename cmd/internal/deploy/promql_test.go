package deploy_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Labels and metrics that Prometheus adds, and our labels whose values depend on the requests.
var (
	labelsOfPrometheus  = []string{"job", "instance", "namespace"}
	metricsOfPrometheus = []string{"up"}
	openLabels          = []string{"route", "code", "method"}
)

// These patterns cover only the PromQL that the alerts and dashboard use, to avoid depending on a parser. Other syntax
// matches nothing or is read as an unknown metric, so the test fails.
var (
	matcherPattern = regexp.MustCompile(`([a-z_]+)(=~|!~|!=|=)"([^"\\]*)"`)
	tokenPattern   = regexp.MustCompile(`^(?:` + strings.Join([]string{
		`(?:by|without|on|ignoring) \(([a-z_, ]+)\)`,
		`(?:and|or|unless|sum|min|max|count)\b`,
		`[a-z_]+\(`, // a function
		`([a-z][a-z0-9_]*)(?:\{((?:[a-z_]+(?:=~|!~|!=|=)"[^"\\]*",?)+)\})?`,
		`\[[0-9]+[smhd]\]`,
		`[0-9.]+`,
		`[-+*/<>=(),\s]`,
	}, "|") + `)`)
)

// selector is a metric that an expression reads, with label, operator and value of each matcher.
type selector struct {
	metric   string
	matchers [][]string
}

// scan finds what an expression selects, and the labels that it groups and joins by.
func scan(expr string) (selected []selector, grouped []string, err error) {
	for expr != "" {
		token := tokenPattern.FindStringSubmatch(expr)
		if token == nil {
			return nil, nil, fmt.Errorf("not understood from here: %s", expr)
		}
		expr = expr[len(token[0]):]
		if token[1] != "" {
			grouped = append(grouped, strings.Split(strings.ReplaceAll(token[1], " ", ""), ",")...)
		}
		if token[2] != "" {
			s := selector{metric: token[2]}
			for _, matcher := range matcherPattern.FindAllStringSubmatch(token[3], -1) {
				s.matchers = append(s.matchers, matcher[1:])
			}
			selected = append(selected, s)
		}
	}
	return selected, grouped, nil
}

// withVariables substitutes values for Grafana's variables.
func withVariables(expr string) string {
	return strings.NewReplacer("$__rate_interval", "5m", "$namespace", ".*").Replace(expr)
}

// check finds the metrics, labels and values in an expression that nothing exports. promtool checks the syntax.
func (r registry) check(expr string) (used []string, err error) {
	selected, grouped, err := scan(withVariables(expr))
	if err != nil {
		return nil, err
	}
	if len(selected) == 0 {
		return nil, errors.New("no metric is used")
	}
	for _, s := range selected {
		if err := r.checkSelector(s); err != nil {
			return nil, err
		}
		used = append(used, s.metric)
	}
	for _, label := range grouped {
		if !slices.Contains(labelsOfPrometheus, label) &&
			!slices.ContainsFunc(used, func(name string) bool { return r[name][label] != nil }) {
			return nil, fmt.Errorf("none of %v has a label %s", used, label)
		}
	}
	return used, nil
}

func (r registry) checkSelector(s selector) error {
	if r[s.metric] == nil && !slices.Contains(metricsOfPrometheus, s.metric) {
		return fmt.Errorf("there is no metric %s", s.metric)
	}
	for _, m := range s.matchers {
		label := m[0]
		operator := m[1]
		value := m[2]
		if slices.Contains(labelsOfPrometheus, label) {
			continue
		}
		if r[s.metric][label] == nil {
			return fmt.Errorf("%s has no label %s", s.metric, label)
		}
		if slices.Contains(openLabels, label) {
			continue
		}
		wanted := []string{value}
		if strings.HasSuffix(operator, "~") {
			wanted = strings.Split(value, "|")
		}
		for _, value := range wanted {
			if !slices.Contains(r[s.metric][label], value) {
				return fmt.Errorf("%s has no %s %q", s.metric, label, value)
			}
		}
	}
	return nil
}

func TestCheckFindsUnknownMetricsAndLabels(t *testing.T) {
	t.Parallel()
	exported := registry{"x_total": {"state": {"a", "b"}}, "y": {}}
	used, err := exported.check(`sum by (job, state) (rate(x_total{state=~"a|b",job="j"}[5m])) > 0.5 and on (job) y == 1`)
	require.NoError(t, err)
	require.Equal(t, []string{"x_total", "y"}, used)
	for expr, want := range map[string]string{
		`rate(z_total[5m])`:               "there is no metric z_total",
		`x_total{status="a"}`:             "x_total has no label status",
		`y{state="a"}`:                    "y has no label state",
		`x_total{job="j",state="c"}`:      `x_total has no state "c"`,
		`x_total{state!~"a|c"}`:           `x_total has no state "c"`,
		`sum by (state, status) (y)`:      "none of [y] has a label state",
		`y unless on (status) x_total`:    "none of [y x_total] has a label status",
		`vector(1)`:                       "no metric is used",
		`{state="a"}`:                     `not understood from here: {state="a"}`,
		`y + x_total{state="a\"b"}`:       `not understood from here: {state="a\"b"}`,
		`max_over_time(y[1h:5m])`:         "not understood from here: [1h:5m])",
		`y offset 5m`:                     "there is no metric offset",
		`y * on (job) group_left x_total`: "there is no metric group_left",
	} {
		_, err := exported.check(expr)
		require.EqualError(t, err, want, expr)
	}
}

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/policy/diagnosis"
)

func checkCommand() command {
	return command{
		name: "check", summary: "run a health check for Nagios-compatible monitoring",
		more: "Exit codes: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN. An unavailable database is CRITICAL. A usage error, a rejected\n" +
			"API key or an unreachable API is UNKNOWN. Performance data follows the |: lag in seconds and due jobs per channel.",
		example: "notifyq check -warning 2m -critical 15m -paused critical",
		prepare: func(flags *flag.FlagSet) run {
			l := diagnosis.DefaultRules()
			flags.DurationVar(&l.LagWarning, "warning", l.LagWarning, "report WARNING when a job has been due for this `duration`")
			flags.DurationVar(&l.LagCritical, "critical", l.LagCritical, "report CRITICAL when a job has been due for this `duration`")
			flags.Var((*level)(&l.Paused), "paused", "`level` for a paused channel: ok, warning or critical")
			flags.Var((*level)(&l.Unserved), "no-worker", "`level` for a channel with due jobs and no running worker")
			flags.Var((*level)(&l.CircuitOpen), "provider", "`level` for a channel whose circuit is open")
			return func(s *session, ctx context.Context, args []string) error { return s.check(ctx, args, &l) }
		},
		ended: (*session).checked,
	}
}

// verdict is the result of a completed check. It implements error so that it reaches checked.
type verdict struct {
	Level       level           `json:"-"`
	Name        string          `json:"level"`
	Text        string          `json:"text"`
	Channels    json.RawMessage `json:"channels"`
	performance string
}

func (v *verdict) Error() string { return v.Text }

func (s *session) check(ctx context.Context, args []string, l *diagnosis.Rules) error {
	if len(args) > 0 {
		return usageError("check takes no arguments")
	}
	var known items[channelState]
	raw, err := s.get(ctx, "/channels", &known)
	if err != nil {
		return explainMissingRoute(err)
	}
	v := &verdict{Text: count(len(known.Items), "channel") + ", no problems", Channels: raw}
	var texts []string
	state := health{channels: known.Items}
	for _, p := range l.ChannelProblems(state.snapshot(s.now())) {
		v.Level = max(v.Level, level(p.Level))
		text, _ := s.describe(&state, p)
		texts = append(texts, text)
	}
	if texts != nil {
		v.Text = strings.Join(texts, "; ")
	}
	for i := range known.Items {
		v.performance += known.Items[i].performance(l)
	}
	return v
}

// checked prints the result, or the error that prevented the check, and returns the exit code.
func (s *session) checked(err error) int {
	v, ok := err.(*verdict) //nolint:errorlint // it is never wrapped
	if !ok {
		v = &verdict{Level: unknown, Text: err.Error()}
		var p *apiError
		if errors.As(err, &p) && p.code == "database_unavailable" {
			v.Level = critical
		}
	}
	v.Name = v.Level.String()
	if s.json {
		if line, err := json.Marshal(v); err == nil {
			_ = s.object(line)
		}
		return int(v.Level)
	}
	rest := " - " + strings.ReplaceAll(v.Text, "|", "/") // a | would start the performance data
	if v.performance != "" {
		rest += " |" + v.performance
	}
	s.headline(v.Level.colour(), "NOTIFYQ "+v.Name, rest)
	return int(v.Level)
}

// performance formats Nagios performance data: 'label'=value;warning;critical;min.
func (c *channelState) performance(l *diagnosis.Rules) string {
	name := strings.NewReplacer("'", "", "=", "", "|", "").Replace(c.Channel)
	return fmt.Sprintf(" '%s wait'=%ss;%s;%s;0 '%s due'=%d;;;0", name, decimal(c.WaitSeconds), decimal(l.LagWarning.Seconds()), decimal(l.LagCritical.Seconds()), name, c.Due)
}

func decimal(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/wire/api"
)

func checkCommand() command {
	return command{
		name:    "check",
		summary: "run a health check for Nagios-compatible monitoring",
		more: "Exit codes: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN. An unavailable database is CRITICAL. A usage error, a rejected\n" +
			"API key, an unreachable API or an incomplete check is UNKNOWN. Performance data follows the |: lag in seconds and due\n" +
			"jobs per channel. -failures applies to the problem jobs_failed, and channel_failing is reported regardless.",
		example: "notifyq check -warning 2m -critical 15m -paused critical",
		access:  "the scope read",
		prepare: func(flags *flag.FlagSet) run {
			l := thresholds{levels: map[string]level{}}
			flags.DurationVar(&l.warning, "warning", time.Minute, "report WARNING when a job has been due for this `duration`")
			flags.DurationVar(&l.critical, "critical", 10*time.Minute, "report CRITICAL when a job has been due for this `duration`")
			flags.Func("paused", "`level` for a paused channel: ok, warning (the default) or critical", l.override("channel_paused"))
			flags.Func("no-worker", "`level` when no worker is running, at all or for a channel with due jobs (default critical)",
				l.override("no_worker"))
			flags.Func("provider", "`level` for a channel whose circuit is open (default warning)", l.override("circuit_open"))
			flags.UintVar(&l.failures, "failures", 100, "report WARNING when this `number` of jobs have failed in the last hour")
			flags.Func("ignore", "comma-separated problem `codes` to ignore, such as jobs_failed,workers_offline", l.ignore)

			return func(s *session, ctx context.Context, args []string) error { return s.check(ctx, args, &l) }
		},
		ended: (*session).checked,
	}
}

// thresholds holds the flags of check.
type thresholds struct {
	warning  time.Duration
	critical time.Duration
	failures uint
	levels   map[string]level // by problem code
}

func (t *thresholds) override(code string) func(string) error {
	return func(text string) error {
		var l level
		if err := l.Set(text); err != nil {
			return err
		}

		t.levels[code] = l
		return nil
	}
}

func (t *thresholds) ignore(codes string) error {
	for code := range strings.SplitSeq(strings.ToLower(codes), ",") {
		code = strings.TrimSpace(code)
		if code == "unchecked" {
			return errors.New("an incomplete check cannot be ignored")
		}
		t.levels[code] = fine
	}
	return nil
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

func (s *session) check(ctx context.Context, args []string, t *thresholds) error {
	if len(args) > 0 {
		return usageError("check takes no arguments")
	}

	warningLag := decimal(max(t.warning, time.Millisecond).Seconds())
	criticalLag := decimal(max(t.critical, time.Millisecond).Seconds())

	var h health
	raw, err := s.get(ctx, "/status?lagWarningSeconds="+warningLag+"&lagCriticalSeconds="+criticalLag, &h)
	if err != nil {
		return explainMissingRoute(err)
	}

	channels, err := channelList(raw)
	if err != nil {
		return err
	}

	v := s.evaluate(&h, t)
	v.Channels = channels
	return v
}

// evaluate applies the thresholds to a health report.
func (s *session) evaluate(h *health, t *thresholds) *verdict {
	summary := "no problems"
	if failed := h.failedJobs(); failed > 0 && uint(failed) < t.failures { // a few bad addresses must not alert anyone
		t.levels["jobs_failed"] = fine
		summary = count(failed, "failed job") + " in the last hour"
	}

	v := &verdict{}
	var texts []string
	problems, _ := h.listed()
	for _, p := range problems {
		if level, ok := t.levels[p.Code]; ok {
			p.Level = level
		}
		if p.Level != fine {
			v.Level = worse(v.Level, p.Level)
			texts = append(texts, s.describe(&p))
		}
	}

	v.Text = strings.Join(texts, "; ")
	if v.Text == "" {
		v.Text = count(len(h.Channels), "channel") + ", " + summary
	}

	for _, r := range h.Reminders {
		if _, ignored := t.levels[r.Code]; !ignored {
			v.Text += "; " + strings.TrimSuffix(r.Text, ".")
		}
	}

	for i := range h.Channels {
		v.performance += t.performance(&h.Channels[i])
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
			_ = s.printJSON(line)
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
func (t *thresholds) performance(c *api.ChannelState) string {
	name := strings.NewReplacer("'", "", "=", "", "|", "").Replace(c.Channel)
	return fmt.Sprintf(" '%s wait'=%ss;%s;%s;0 '%s due'=%d;;;0",
		name, decimal(c.WaitSeconds), decimal(t.warning.Seconds()), decimal(t.critical.Seconds()), name, c.Due)
}

func decimal(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }

// level is a Nagios service state. Its value is the exit code of check.
type level int

const (
	fine level = iota
	warning
	critical
	unknown
)

// worse returns the more severe level. A known critical problem outranks an incomplete check.
func worse(a, b level) level {
	if a == critical || b == critical {
		return critical
	}
	return max(a, b)
}

// UnmarshalText treats a level from a newer API as unknown.
func (l *level) UnmarshalText(text []byte) error {
	if l.Set(string(text)) != nil {
		*l = unknown
	}
	return nil
}

func (l level) String() string {
	switch l {
	case fine:
		return "OK"
	case warning:
		return "WARNING"
	case critical:
		return "CRITICAL"
	default:
		return "UNKNOWN"
	}
}

func (l level) colour() colour {
	switch l {
	case fine:
		return green
	case critical:
		return red
	default:
		return yellow
	}
}

// Set implements flag.Value.
func (l *level) Set(text string) error {
	for known := fine; known <= critical; known++ {
		if strings.EqualFold(text, known.String()) {
			*l = known
			return nil
		}
	}
	return errors.New("must be ok, warning or critical")
}

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"
)

func checkCommand() command {
	return command{
		name: "check", does: "answer a monitoring system: one line, and an exit code of its own",
		more: "Exit codes: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN, which also is wrong use, a refused key, or no answer at all. An API whose\n" +
			"database is away is CRITICAL. Behind the | stand seconds that the oldest due job has waited, and due jobs, of each channel.",
		example: "notifyq check -warning 2m -critical 15m -paused critical",
		prepare: func(flags *flag.FlagSet) run {
			l := usualLimits
			flags.DurationVar(&l.warning, "warning", l.warning, "the oldest due job of a channel waits as `long`")
			flags.DurationVar(&l.critical, "critical", l.critical, "the same, `long` enough to wake somebody")
			flags.Var(&l.paused, "paused", "the `level` of a paused channel: ok, warning or critical")
			flags.Var(&l.deserted, "no-worker", "the `level` of a channel with due jobs and no worker")
			flags.Var(&l.doubtful, "provider", "the `level` of a channel whose provider all workers leave alone, since it fails")
			return func(s *session, ctx context.Context, args []string) error { return s.check(ctx, args, &l) }
		},
		ended: (*session).checked,
	}
}

// verdict is how a check ends that could be made.
type verdict struct {
	Level       level           `json:"-"`
	Name        string          `json:"level"`
	Text        string          `json:"text"`
	Channels    json.RawMessage `json:"channels"`
	performance string
}

func (v *verdict) Error() string { return v.Text }

func (s *session) check(ctx context.Context, args []string, l *limits) error {
	if len(args) > 0 {
		return misused("check takes flags only")
	}
	var known items[channelState]
	raw, err := s.get(ctx, "/channels", &known)
	if err != nil {
		return needs(err)
	}
	v := &verdict{Text: count(len(known.Items), "channel") + ", none in trouble", Channels: raw}
	var texts []string
	for _, t := range s.troubles(known.Items, l) {
		v.Level = max(v.Level, t.level)
		texts = append(texts, t.text)
	}
	if texts != nil {
		v.Text = strings.Join(texts, "; ")
	}
	for i := range known.Items {
		v.performance += known.Items[i].performance(l)
	}
	return v
}

// checked prints the line, whatever came of it.
func (s *session) checked(err error) int {
	v, ok := err.(*verdict) //nolint:errorlint // it is never wrapped
	if !ok {
		v = &verdict{Level: unknown, Text: err.Error()}
		var p *problem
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
	rest := " - " + strings.ReplaceAll(v.Text, "|", "/") // where the performance data begins
	if v.performance != "" {
		rest += " |" + v.performance
	}
	s.headline(v.Level.colour(), "NOTIFYQ "+v.Name, rest)
	return int(v.Level)
}

// performance is 'label'=value;warning;critical;least.
func (c *channelState) performance(l *limits) string {
	name := strings.NewReplacer("'", "", "=", "", "|", "").Replace(c.Channel)
	return fmt.Sprintf(" '%s wait'=%ss;%s;%s;0 '%s due'=%d;;;0", name, decimal(c.WaitSeconds), decimal(l.warning.Seconds()), decimal(l.critical.Seconds()), name, c.Due)
}

func decimal(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }

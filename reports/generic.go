package reports

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const maxSuppressSeconds = int(notifyq.Horizon / time.Second)

type generic struct{ channels []notifyq.Channel }

func (c Config) newGeneric(tokens []string) (source, error) {
	if err := checkSecrets(tokens); err != nil {
		return source{}, err
	}

	g := generic{channels: slices.Clone(c.Channels)}
	return source{maxBytes: maxBodyBytes, tokens: tokens, parse: g.parse}, nil
}

// parse reads one report or an array of them. It rejects unknown fields, because a misspelled address field would
// suppress the job's recipient instead of a copy.
func (g generic) parse(_ context.Context, r *request) ([]notifyq.Report, error) {
	body := trimBody(r.body)
	err := strictjson.Check(body, strictjson.Limits{})
	if broken, ok := errors.AsType[*strictjson.Error](err); ok {
		return nil, invalid("body", broken.Rule)
	}

	if body[0] != '[' {
		body = slices.Concat([]byte("["), body, []byte("]"))
	}

	events, err := decodeBatch(body)
	if err != nil {
		return nil, err
	}

	reports := make([]notifyq.Report, len(events))
	for i, event := range events {
		reports[i], err = g.decodeReport(fmt.Sprintf("reports[%d]", i), event)
		if err != nil {
			return nil, err
		}
	}
	return reports, nil
}

// decodeReport converts one JSON object. path is its name in errors.
func (g generic) decodeReport(path string, object []byte) (notifyq.Report, error) {
	var report notifyq.Report
	var kind, job, at, seconds string
	err := decodeMembers(path, object, map[string]*string{
		"kind":               &kind,
		"jobId":              &job,
		"providerId":         &report.ProviderID,
		"address":            &report.Address,
		"channel":            (*string)(&report.Channel),
		"eventId":            &report.EventID,
		"at":                 &at,
		"code":               &report.Code,
		"detail":             &report.Detail,
		"suppressForSeconds": &seconds,
		"provider":           &report.Provider,
		"list":               &report.List,
	})
	if err != nil {
		return report, err
	}

	if kind == "" {
		return report, invalid(path+".kind", "is required")
	}
	report.Kind = genericKind(kind)

	report.JobID = jobID(job)
	if job != "" && report.JobID == uuid.Nil {
		return report, invalid(path+".jobId", "must be a UUID")
	}

	report.At = zonedTime(at)
	if at != "" && report.At.IsZero() {
		return report, invalid(path+".at", "must be an RFC 3339 time, such as 2030-01-31T09:00:00Z")
	}

	period, ok := parseSuppressSeconds(seconds)
	if !ok {
		return report, invalid(path+".suppressForSeconds", fmt.Sprintf("must be a whole number from 0 to %d", maxSuppressSeconds))
	}
	report.SuppressFor = period

	if report.Kind != "" && job == "" {
		if err := g.checkWithoutJob(path, report); err != nil {
			return report, err
		}
	}
	return report, nil
}

// decodeMembers stores each member of a report in the string of the same name, without surrounding whitespace.
func decodeMembers(path string, object []byte, targets map[string]*string) error {
	if object[0] != '{' {
		return invalid(path, "must be an object")
	}

	for name, raw := range strictjson.Members(object) {
		target, ok := targets[name]
		if !ok {
			return invalid(path, "must have only the fields kind, jobId, providerId, provider, address, channel, list, "+
				"eventId, at, code, detail and suppressForSeconds")
		}

		const rule = "must be a string or a number"
		switch raw[0] {
		case '[', '{', 't', 'f': // an array, an object or a boolean
			return invalid(path+"."+name, rule)
		}
		if err := (*scalar)(target).UnmarshalJSON(raw); err != nil {
			return invalid(path+"."+name, rule)
		}

		*target = strings.TrimSpace(*target)
	}
	return nil
}

func parseSuppressSeconds(text string) (time.Duration, bool) {
	seconds, err := strconv.ParseFloat(cmp.Or(text, "0"), 64) // some languages write 60 as 60.0
	if err != nil {
		return 0, false
	}
	if seconds != math.Trunc(seconds) || seconds < 0 || seconds > float64(maxSuppressSeconds) {
		return 0, false
	}
	return time.Duration(seconds) * time.Second, true
}

// checkWithoutJob requires a report that has no job ID to identify its message or recipient in another way.
func (g generic) checkWithoutJob(path string, r notifyq.Report) error {
	switch {
	case r.Address == "" && r.ProviderID == "":
		return invalid(path, "must have a jobId, a providerId or an address")
	case r.Address != "" && r.Channel == "":
		return invalid(path, "must have a channel if it has an address but no jobId")
	case r.Channel != "" && !g.serves(r.Channel):
		return invalid(path+".channel", "must be one of the configured channels")
	}
	return nil
}

func (g generic) serves(name notifyq.Channel) bool {
	if len(g.channels) == 0 {
		return true
	}
	return slices.ContainsFunc(g.channels, func(c notifyq.Channel) bool {
		return strings.EqualFold(string(c), string(name))
	})
}

func genericKind(text string) notifyq.ReportKind {
	switch kind := notifyq.ReportKind(strings.ToLower(text)); kind {
	case notifyq.ReportAccepted, notifyq.ReportDropped, notifyq.ReportSent, notifyq.ReportDelayed, notifyq.ReportDelivered,
		notifyq.ReportSoftBounced, notifyq.ReportBounced, notifyq.ReportComplained, notifyq.ReportUnsubscribed,
		notifyq.ReportResubscribed, notifyq.ReportStopped, notifyq.ReportRestarted:
		return kind
	}
	return ""
}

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
	return source{
		maxBytes: maxBodyBytes,
		tokens:   tokens,
		parse:    generic{slices.Clone(c.Channels)}.parse,
	}, checkSecrets(tokens)
}

// parse reads one report or an array of them. It rejects unknown fields, because a misspelled address field would
// suppress the job's recipient instead of a copy.
func (g generic) parse(_ context.Context, r *request) ([]notifyq.Report, error) {
	body := trim(r.body)
	if broken, ok := errors.AsType[*strictjson.Error](strictjson.Check(body, strictjson.Limits{})); ok {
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
		reports[i], err = g.report(fmt.Sprintf("reports[%d]", i), event)
		if err != nil {
			return nil, err
		}
	}
	return reports, nil
}

func (g generic) report(path string, object []byte) (r notifyq.Report, err error) {
	if object[0] != '{' {
		return r, invalid(path, "must be an object")
	}

	var kind, job, at, seconds string
	members := map[string]*string{
		"kind":               &kind,
		"jobId":              &job,
		"providerId":         &r.ProviderID,
		"address":            &r.Address,
		"channel":            (*string)(&r.Channel),
		"eventId":            &r.EventID,
		"at":                 &at,
		"code":               &r.Code,
		"detail":             &r.Detail,
		"suppressForSeconds": &seconds,
		"provider":           &r.Provider,
		"list":               &r.List,
	}

	for name, raw := range strictjson.Members(object) {
		if members[name] == nil {
			return r, invalid(path,
				"must have only the fields kind, jobId, providerId, provider, address, channel, list, eventId, at, code, detail and suppressForSeconds")
		}
		if strings.ContainsRune("[{tf", rune(raw[0])) || (*scalar)(members[name]).UnmarshalJSON(raw) != nil {
			return r, invalid(path+"."+name, "must be a string or a number")
		}
		*members[name] = strings.TrimSpace(*members[name])
	}

	if kind == "" {
		return r, invalid(path+".kind", "is required")
	}

	r.JobID = jobID(job)
	if job != "" && r.JobID == uuid.Nil {
		return r, invalid(path+".jobId", "must be a UUID")
	}

	r.At = zonedTime(at)
	if at != "" && r.At.IsZero() {
		return r, invalid(path+".at", "must be an RFC 3339 time, such as 2030-01-31T09:00:00Z")
	}

	n, err := strconv.ParseFloat(cmp.Or(seconds, "0"), 64) // some languages write 60 as 60.0
	if err != nil || n != math.Trunc(n) || n < 0 || n > float64(maxSuppressSeconds) {
		return r, invalid(path+".suppressForSeconds", fmt.Sprintf("must be a whole number from 0 to %d", maxSuppressSeconds))
	}

	r.Kind = genericKind(kind)
	r.SuppressFor = time.Duration(n) * time.Second
	switch {
	case r.Kind == "", job != "":
	case r.Address == "" && r.ProviderID == "":
		return r, invalid(path, "must have a jobId, a providerId or an address")
	case r.Address != "" && r.Channel == "":
		return r, invalid(path, "must have a channel if it has an address but no jobId")
	case r.Channel != "" && !g.serves(r.Channel):
		return r, invalid(path+".channel", "must be one of the configured channels")
	}

	return r, nil
}

func (g generic) serves(name notifyq.Channel) bool {
	return len(g.channels) == 0 || slices.ContainsFunc(g.channels, func(c notifyq.Channel) bool { return strings.EqualFold(string(c), string(name)) })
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

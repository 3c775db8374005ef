package reports

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const maxSuppressSeconds = int(notifyq.Horizon / time.Second)

func newGeneric(tokens []string) (source, error) {
	return source{maxBytes: maxBodyBytes, tokens: tokens, parse: parseGeneric}, checkSecrets(tokens)
}

// parseGeneric reads one report or an array of them. It rejects unknown fields, because a misspelled address field would
// suppress the job's recipient instead of a copy.
func parseGeneric(_ context.Context, r *request) ([]notifyq.Report, error) {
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
		if reports[i], err = genericReport(fmt.Sprintf("reports[%d]", i), event); err != nil {
			return nil, err
		}
	}
	return reports, nil
}

func genericReport(path string, object []byte) (r notifyq.Report, err error) {
	if object[0] != '{' {
		return r, invalid(path, "must be an object")
	}
	var kind, job, at, seconds string
	members := map[string]*string{
		"kind": &kind, "jobId": &job, "providerId": &r.ProviderID, "address": &r.Address, "channel": (*string)(&r.Channel),
		"eventId": &r.EventID, "at": &at, "code": &r.Code, "detail": &r.Detail, "suppressForSeconds": &seconds,
	}
	for name, raw := range strictjson.Members(object) {
		if members[name] == nil {
			return r, invalid(path, "must have only the fields kind, jobId, providerId, address, channel, eventId, at, code, detail and suppressForSeconds")
		}
		if strings.ContainsRune("[{tf", rune(raw[0])) || (*scalar)(members[name]).UnmarshalJSON(raw) != nil {
			return r, invalid(path+"."+name, "must be a string or a number")
		}
		*members[name] = strings.TrimSpace(*members[name])
	}
	if kind == "" {
		return r, invalid(path+".kind", "is required")
	}
	if r.JobID = jobID(job); job != "" && r.JobID == uuid.Nil {
		return r, invalid(path+".jobId", "must be a UUID")
	}
	if r.At = zonedTime(at); at != "" && r.At.IsZero() {
		return r, invalid(path+".at", "must be an RFC 3339 time, such as 2030-01-31T09:00:00Z")
	}
	n, err := strconv.Atoi(seconds)
	if seconds != "" && (err != nil || n < 0 || n > maxSuppressSeconds) {
		return r, invalid(path+".suppressForSeconds", fmt.Sprintf("must be a whole number from 0 to %d", maxSuppressSeconds))
	}
	r.Kind, r.SuppressFor = genericKind(kind), time.Duration(n)*time.Second
	if r.Kind != "" && job == "" && (r.Address == "" || r.Channel == "") {
		return r, invalid(path, "must have a jobId, or an address and a channel")
	}
	return r, nil
}

func genericKind(text string) notifyq.ReportKind {
	switch kind := notifyq.ReportKind(strings.ToLower(text)); kind {
	case notifyq.ReportAccepted, notifyq.ReportDropped, notifyq.ReportSent, notifyq.ReportDelayed, notifyq.ReportDelivered,
		notifyq.ReportSoftBounced, notifyq.ReportBounced, notifyq.ReportComplained, notifyq.ReportUnsubscribed,
		notifyq.ReportStopped, notifyq.ReportRestarted:
		return kind
	}
	return ""
}

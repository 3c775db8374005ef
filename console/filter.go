package console

import (
	"errors"
	"net/url"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/errorkind"
)

// filterFields are the parameters that select jobs. "like" is a failureToken.
var filterFields = []string{
	"status",
	"channel",
	"tenant",
	"group",
	"category",
	"deliveryState",
	"error",
	"since",
	"until",
	"scheduledUntil",
	"like",
}

// filter is the selection of the activity list, as entered and as parsed.
type filter struct {
	formData
	Params notifyq.ListParams

	// groupChannel is the channel of the job that "like" names.
	groupChannel notifyq.Channel
}

// parseFilter reads a filter from a query or a form. It leaves "like" unresolved, because that needs the database.
func parseFilter(values url.Values) *filter {
	jobFilter := &filter{formData: newFormData(url.Values{})}
	for _, name := range filterFields {
		if value := values.Get(name); value != "" {
			jobFilter.Set(name, value)
		}
	}

	jobFilter.Params = notifyq.ListParams{
		Status:         notifyq.Status(strings.ToUpper(jobFilter.text("status"))),
		Channel:        notifyq.Channel(jobFilter.text("channel")),
		Tenant:         jobFilter.Get("tenant"),
		ErrorContains:  errorPattern(jobFilter.text("error")),
		Since:          jobFilter.parseTime("since"),
		Until:          jobFilter.parseTime("until"),
		Group:          jobFilter.Get("group"),
		Category:       jobFilter.text("category"),
		DeliveryState:  notifyq.DeliveryState(strings.ToLower(jobFilter.text("deliveryState"))),
		ScheduledUntil: jobFilter.parseTime("scheduledUntil"),
	}

	return jobFilter
}

// errorPattern converts an error that was copied from a page to the library's masked form.
func errorPattern(text string) string { return strings.ReplaceAll(text, dots, "*") }

// readFilter reads the filter from the URL.
func (req *request) readFilter() (*filter, error) {
	jobFilter := parseFilter(req.r.URL.Query())
	if !jobFilter.Has("like") {
		return jobFilter, nil
	}

	var err error
	jobFilter.Params.Error, jobFilter.groupChannel, err = req.findFailureGroup(jobFilter.text("like"))
	if err != nil {
		return nil, err
	}
	return jobFilter, nil
}

// failureGroup returns the job's FailureKind.Error.
func failureGroup(job *notifyq.Job) string {
	if hasFailed(job.Status) && (job.LastError == "" || job.Reason == notifyq.ReasonExpired) {
		return job.Reason
	}
	return errorkind.Of(job.LastError)
}

func hasFailed(s notifyq.Status) bool {
	return s == notifyq.StatusFailed || s == notifyq.StatusDeadLettered
}

// recordInvalid attaches a validation error to its input. It returns any other error unchanged.
func (f *filter) recordInvalid(err error) error {
	invalid, ok := errors.AsType[*notifyq.InvalidError](err)
	if !ok {
		return err
	}

	// The field DeliveryState has the input deliveryState, and ErrorContains has error.
	name := strings.ToLower(invalid.Field[:1]) + strings.TrimSuffix(invalid.Field[1:], "Contains")
	if !f.Has(name) {
		return err
	}

	f.Errors[name] = validationMessages[invalid.Field]
	return nil
}

// URL returns a page's URL with this filter, changed by name-value pairs.
func (f *filter) URL(page string, pairs ...string) string {
	query := url.Values{}
	for name := range f.Values {
		query.Set(name, f.Get(name))
	}

	for i := 0; i+1 < len(pairs); i += 2 {
		name := pairs[i]
		value := pairs[i+1]
		if value == "" {
			query.Del(name)
		} else {
			query.Set(name, value)
		}
	}

	return strings.TrimSuffix(page+"?"+query.Encode(), "?")
}

// Redrivable reports whether a bulk redrive can select the same jobs. It has no filter for a group, category, delivery state
// or scheduled time.
func (f *filter) Redrivable() bool {
	params := &f.Params
	unsupported := params.Group != "" || params.Category != "" || params.DeliveryState != "" || !params.ScheduledUntil.IsZero()
	return hasFailed(params.Status) && !unsupported
}

// RedriveForm returns the values of the bulk redrive form that select the same jobs.
func (f *filter) RedriveForm() url.Values {
	return url.Values{
		"Status":        {string(f.Params.Status)},
		"Channel":       {f.text("channel")},
		"Tenant":        {f.Params.Tenant},
		"Kind":          {f.Params.Error},
		"Error":         {f.Params.Error},
		"ErrorContains": {f.text("error")},
		"CreatedSince":  {f.text("since")},
		"CreatedUntil":  {f.text("until")},
		"PerSecond":     {defaultRate},
	}
}

// activityURL returns the list of jobs with a status and channel. Either may be empty.
func activityURL(status notifyq.Status, channel notifyq.Channel) string {
	return failureGroupURL(status, channel, uuid.Nil, "")
}

// failureGroupURL also selects a failure group, of which job is a sample.
func failureGroupURL(status notifyq.Status, channel notifyq.Channel, job uuid.UUID, group string) string {
	pairs := []string{"status", string(status), "channel", string(channel)}
	if job != uuid.Nil {
		pairs = append(pairs, "like", failureToken(job, group))
	}
	return new(filter).URL("activity", pairs...)
}

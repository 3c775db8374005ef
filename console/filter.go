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
	Params       notifyq.ListParams
	groupChannel notifyq.Channel // of the job named by "like"
}

// parseFilter ignores "like", which needs a query.
func parseFilter(values url.Values) *filter {
	f := &filter{formData: newFormData(url.Values{})}
	for _, name := range filterFields {
		if value := values.Get(name); value != "" {
			f.Set(name, value)
		}
	}

	f.Params = notifyq.ListParams{
		Status:         notifyq.Status(strings.ToUpper(f.text("status"))),
		Channel:        notifyq.Channel(f.text("channel")),
		Tenant:         f.Get("tenant"),
		ErrorContains:  errorPattern(f.text("error")),
		Since:          f.time("since"),
		Until:          f.time("until"),
		Group:          f.Get("group"),
		Category:       f.text("category"),
		DeliveryState:  notifyq.DeliveryState(strings.ToLower(f.text("deliveryState"))),
		ScheduledUntil: f.time("scheduledUntil"),
	}

	return f
}

// errorPattern converts an error that was copied from a page to the library's masked form.
func errorPattern(text string) string { return strings.ReplaceAll(text, dots, "*") }

// filter reads the filter from the URL.
func (req *request) filter() (*filter, error) {
	f := parseFilter(req.r.URL.Query())
	if !f.Has("like") {
		return f, nil
	}

	var err error
	f.Params.Error, f.groupChannel, err = req.findFailureGroup(f.text("like"))
	if err != nil {
		return nil, err
	}
	return f, nil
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

	f.Errors[name] = rules[invalid.Field]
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
	p := &f.Params
	unsupported := p.Group != "" || p.Category != "" || p.DeliveryState != "" || !p.ScheduledUntil.IsZero()
	return hasFailed(p.Status) && !unsupported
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
	return groupURL(status, channel, uuid.Nil, "")
}

// groupURL also selects a failure group, of which job is a sample.
func groupURL(status notifyq.Status, channel notifyq.Channel, job uuid.UUID, group string) string {
	pairs := []string{"status", string(status), "channel", string(channel)}
	if job != uuid.Nil {
		pairs = append(pairs, "like", failureToken(job, group))
	}
	return new(filter).URL("activity", pairs...)
}

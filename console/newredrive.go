package console

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/server/form"
	"github.com/notifyq/notifyq/internal/store"
)

// redriveFilterFields are the fields of the redrive form that select jobs.
var redriveFilterFields = []string{"Status", "Channel", "Tenant", "Error", "ErrorContains", "CreatedSince", "CreatedUntil", "Since", "Until"}

// newRedrivePage is the template data for the bulk redrive form.
type newRedrivePage struct {
	formData
	Now string

	// The remaining fields are set for a preview.
	Counted   *redrive
	AsOf      stamp
	Recounted bool   // a filter was edited after the last count
	Problem   string // the channel's current problem, if any
	Covering  part[[]coveringRedrive]
	Example   part[*notifyq.Explanation] // of a job that matches, but cannot be redriven
}

// coveringRedrive is an unfinished redrive that has yet to requeue some of the counted jobs.
type coveringRedrive struct {
	ID    uuid.UUID
	State string
	Jobs  int
}

// CountedFilter returns the hidden copies of the filter that was counted.
func (p *newRedrivePage) CountedFilter() url.Values {
	copies := url.Values{}
	for _, name := range redriveFilterFields {
		copies.Set(form.Was(name), p.Get(name))
	}
	return copies
}

// Startable reports whether a new redrive would add anything.
func (p *newRedrivePage) Startable() bool {
	if p.Counted == nil {
		return false
	}

	coversAll := func(r coveringRedrive) bool { return r.Jobs >= p.Counted.Total }
	return p.Counted.More || (p.Counted.Total > 0 && !slices.ContainsFunc(p.Covering.Value, coversAll))
}

// newRedrive serves the bulk redrive form, prefilled from the same parameters as the activity list.
func (s *site) newRedrive(req *request) error {
	jobFilter, err := req.readFilter()
	if err != nil {
		return err
	}

	values := jobFilter.RedriveForm()
	if !jobFilter.Has("channel") {
		values.Set("Channel", string(jobFilter.groupChannel))
	}

	req.showNewRedrive(&newRedrivePage{formData: newFormData(values)})
	return nil
}

// countRedrive serves the preview that precedes a bulk redrive.
func (s *site) countRedrive(req *request) error {
	entries, err := req.formData()
	if err != nil {
		return err
	}
	return req.previewRedrive(&newRedrivePage{formData: entries})
}

// startRedrive redrives the jobs that the preview counted, at the rate in the form.
func (s *site) startRedrive(req *request) error {
	entries, err := req.formData()
	if err != nil {
		return err
	}

	page := &newRedrivePage{formData: entries}
	edited := func(name string) bool { return form.Changed(entries.Values, name) }
	if entries.Has(asOfField) && slices.ContainsFunc(redriveFilterFields, edited) {
		page.Recounted = true
		return req.previewRedrive(page)
	}

	params := entries.redriveParams()
	params.Operation = entries.operation(req)
	if len(entries.Errors) > 0 {
		return req.previewRedrive(page)
	}

	asOf, err := req.postedStamp()
	if err != nil {
		return err
	}

	started, err := req.clientAsOf(asOf).StartRedrive(req.ctx(), params)
	if err == nil {
		return req.done("redrives/"+started.ID.String(), "Redrive of "+redrive{Redrive: started}.Chosen()+" started.")
	}

	if err := entries.recordInvalid(err); err != nil {
		return req.conclude("redrives", err, messages{
			noEffect: "No redrive was started, because none of the counted jobs can be redriven any more.",
			stale:    "No second redrive was started, because one with a matching filter was started after the preview.",
		})
	}
	return req.previewRedrive(page)
}

// redriveParams converts the form to redrive parameters.
func (f formData) redriveParams() notifyq.StartRedriveParams {
	return notifyq.StartRedriveParams{
		Status:        notifyq.Status(f.text("Status")),
		Channel:       notifyq.Channel(f.text("Channel")),
		Error:         f.Get("Error"),
		Since:         f.parseTime("Since"),
		Until:         f.parseTime("Until"),
		PerSecond:     f.parseRate(),
		Tenant:        f.Get("Tenant"),
		ErrorContains: errorPattern(f.text("ErrorContains")),
		CreatedSince:  f.parseTime("CreatedSince"),
		CreatedUntil:  f.parseTime("CreatedUntil"),
	}
}

// previewRedrive shows the form, and counts the matching jobs if the filters are valid.
func (req *request) previewRedrive(page *newRedrivePage) error {
	params := page.redriveParams()
	onlyReasonInvalid := len(page.Errors) == 1 && page.Errors["Reason"] != ""
	if len(page.Errors) == 0 || onlyReasonInvalid {
		if err := page.recordInvalid(req.addRedriveCount(page, params)); err != nil {
			return err
		}
	}

	req.showNewRedrive(page)
	return nil
}

func (req *request) addRedriveCount(page *newRedrivePage, params notifyq.StartRedriveParams) (err error) {
	page.AsOf, err = req.newStamp()
	if err != nil {
		return err
	}

	params.DryRun = true
	counted, err := req.clientAsOf(page.AsOf).StartRedrive(req.ctx(), params)
	if err != nil {
		return err
	}

	page.Counted = &redrive{Redrive: counted}
	page.Set("Status", string(counted.Status)) // the list has no empty choice
	page.Problem = req.channelProblem(params.Channel)

	if counted.Total > 0 {
		page.Covering = loadOne(req.ctx(), req.parts, func(ctx context.Context) ([]coveringRedrive, error) {
			return req.coveringRedrives(ctx, &counted)
		})
	} else if params.Since.IsZero() && params.Until.IsZero() { // a list has no such filters
		page.Example = loadOne(req.ctx(), req.parts, func(ctx context.Context) (*notifyq.Explanation, error) {
			return req.explainMatch(ctx, &counted)
		})
	}
	return nil
}

// unfinishedRedrives returns the viewer's redrives that can still requeue jobs.
func (req *request) unfinishedRedrives(ctx context.Context) ([]store.Redrive, error) {
	all, err := req.base.Store.Redrives(ctx, req.base.Pool, req.base.Tenant)
	ended := func(r store.Redrive) bool { return !r.EndedAt.IsZero() }
	return slices.DeleteFunc(all, ended), action.DatabaseError("list redrives", err)
}

// coveringRedrives counts how many of a dry run's jobs each unfinished redrive selects too.
func (req *request) coveringRedrives(ctx context.Context, counted *notifyq.Redrive) ([]coveringRedrive, error) {
	const countTime = 500 * time.Millisecond

	unfinished, err := req.unfinishedRedrives(ctx)
	if err != nil {
		return nil, err
	}

	choice := store.Choice{
		Bulk:        store.Bulk{Status: failedStatusNumber(counted.Status), Tenant: req.base.Tenant, Since: counted.Since},
		Channel:     string(counted.Channel),
		Before:      counted.Until,
		Created:     store.Period{Since: counted.CreatedSince, Until: counted.CreatedUntil},
		ErrorFilter: store.ErrorFilter{Kind: counted.Error, Contains: counted.ErrorContains},
	}
	if counted.Tenant != "" {
		choice.Tenant = &counted.Tenant
	}

	var covering []coveringRedrive
	for i := range unfinished {
		other := &unfinished[i]
		both, ok := other.Overlap(choice)
		if !ok {
			continue
		}

		count, _, err := req.base.Store.CountChosen(ctx, req.base.Pool, &both, countTime)
		if err != nil {
			return nil, action.DatabaseError("count a redrive", err)
		}
		if count.Jobs > 0 {
			covering = append(covering, coveringRedrive{ID: other.ID, State: other.State, Jobs: count.Jobs})
		}
	}
	return covering, nil
}

func failedStatusNumber(status notifyq.Status) int16 {
	if status == notifyq.StatusFailed {
		return store.StatusFailed
	}
	return store.StatusDeadLettered
}

// explainMatch explains the latest job that has a dry run's filter. It returns nil if there is none.
func (req *request) explainMatch(ctx context.Context, counted *notifyq.Redrive) (*notifyq.Explanation, error) {
	found, err := req.client.List(ctx, notifyq.ListParams{
		Status:        counted.Status,
		Channel:       counted.Channel,
		Tenant:        counted.Tenant,
		Error:         counted.Error,
		ErrorContains: counted.ErrorContains,
		Since:         counted.CreatedSince,
		Until:         counted.CreatedUntil,
		Limit:         1,
	})
	if err != nil {
		return nil, err
	}
	if len(found.Jobs) == 0 {
		return nil, nil
	}

	explanation, err := req.client.Explain(ctx, found.Jobs[0].ID)
	if errors.Is(err, notifyq.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &explanation, nil
}

func (req *request) showNewRedrive(page *newRedrivePage) {
	title := "New bulk redrive"
	if page.Startable() {
		title = "Redrive " + page.Counted.Chosen() + "?"
	}
	if len(page.Errors) > 0 {
		title = "Correct the highlighted fields"
	}

	page.Now = time.Now().UTC().Format(timeLayout)
	req.render(page.status(), "newredrive", title, page)
}

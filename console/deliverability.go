package console

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/diagnose"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	// deliverabilityDays is the period that the page counts unless a group or a time is given.
	deliverabilityDays    = 7
	maxDeliverabilityRows = 200
)

type deliverabilityPage struct {
	*filter
	By      string
	Counts  part[notifyq.DeliverabilityPage]
	Omitted int
}

// serveDeliverability serves the counts of delivered, bounced and complained jobs.
func (s *site) serveDeliverability(req *request) error {
	query := req.r.URL.Query()
	for _, name := range []string{"status", "error", "like", "deliveryState"} { // only the activity list has these filters
		query.Del(name)
	}

	if query.Get("group") == "" && query.Get("since") == "" && query.Get("until") == "" {
		query.Set("since", time.Now().UTC().AddDate(0, 0, -deliverabilityDays).Format("2006-01-02T15:04"))
	}

	page := deliverabilityPage{filter: parseFilter(query), By: "tenant"}
	page.Params.Cursor = query.Get("cursor")
	if by := query.Get("by"); by == "group" || by == "category" {
		page.By = by
	}

	if len(page.Errors) == 0 {
		params := page.Params
		var err error
		page.Counts, err = readPart(req.ctx(), func(ctx context.Context) (notifyq.DeliverabilityPage, error) {
			return req.client.Deliverability(ctx, notifyq.DeliverabilityParams{
				Tenant:     params.Tenant,
				Channel:    params.Channel,
				Group:      params.Group,
				Category:   params.Category,
				Since:      params.Since,
				Until:      params.Until,
				ByGroup:    page.By == "group",
				ByCategory: page.By == "category",
				Cursor:     params.Cursor,
			})
		})

		if err := page.recordInvalid(err); err != nil {
			return err
		}
	}

	page.Counts.Value.Items, page.Omitted = truncate(page.Counts.Value.Items, maxDeliverabilityRows)

	req.render(page.status(), "deliverability", "Deliverability", page)
	return nil
}

// Jobs returns the URL of a row's jobs that have a delivery state. It is empty if the activity list cannot select them.
func (p deliverabilityPage) Jobs(c notifyq.DeliverabilityCounts, state string) string {
	group := cmp.Or(c.Group, p.Params.Group)
	category := cmp.Or(c.Category, p.Params.Category)
	if (p.By == "group" && group == "") || (p.By == "category" && category == "") {
		return ""
	}
	return p.URL("activity",
		"deliveryState", state,
		"tenant", c.Tenant,
		"channel", string(c.Channel),
		"group", group,
		"category", category,
	)
}

// shownRate is a percentage, with a tone if it is high.
type shownRate struct{ Text, Tone string }

// Rate describes the rate that an alarm watches.
func (deliverabilityPage) Rate(alarm notifyqtype.ProblemCode, rate float64) shownRate {
	tones := map[notifyqtype.HealthLevel]string{notifyqtype.HealthWarning: "warn", notifyqtype.HealthCritical: "bad"}
	return shownRate{Text: fmt.Sprintf("%.2f%%", 100*rate), Tone: tones[diagnose.RateLevel(alarm, rate)]}
}

// reputationLink returns the counts behind a bounce or complaint alarm.
func reputationLink(p *notifyq.Problem) string {
	by := "tenant"
	switch {
	case p.Category != "":
		by = "category"
	case p.Tenant != "" || p.Group != "":
		by = "group"
	}
	return new(filter).URL("deliverability",
		"by", by,
		"tenant", p.Tenant,
		"channel", string(p.Channel),
		"group", p.Group,
		"category", p.Category,
	)
}

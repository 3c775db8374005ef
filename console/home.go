package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

// home serves the overview page.
func (s *site) home(req *request) error {
	if req.viewer.Tenant != nil {
		return s.tenantHome(req)
	}
	o, err := s.overviews.latest(req.ctx())
	if err != nil {
		return err
	}
	page := homePage{overview: o, Problems: o.problems(time.Now()), Alive: o.alive(), Series: seriesByChannel(o.Outcomes.Value, o.At)}
	if len(page.Series) > maxSeries {
		slices.SortStableFunc(page.Series, func(a, b *timeSeries) int { return cmp.Compare(b.Sent+b.Failed, a.Sent+a.Failed) })
	}
	page.Series, page.MoreSeries = truncate(page.Series, maxSeries)
	page.Problems, page.MoreProblems = truncate(page.Problems, maxProblems)
	req.render(http.StatusOK, "home", "Overview", page)
	return nil
}

// These limits keep the page small, because it refreshes every ten seconds.
const (
	maxSeries   = 24
	maxProblems = 50
)

type homePage struct {
	*overview
	Problems                 []problem
	Alive                    int
	Series                   []*timeSeries
	MoreProblems, MoreSeries int // the numbers omitted
}

// truncate returns the first n items and the number omitted.
func truncate[T any](all []T, n int) (first []T, more int) {
	n = min(n, len(all))
	return all[:n], len(all) - n
}

func (o *overview) alive() (n int) {
	for i := range o.Workers.Value {
		if o.Workers.Value[i].Alive {
			n++
		}
	}
	return n
}

// tenantHome serves an overview of one tenant's counts and failures.
func (s *site) tenantHome(req *request) error {
	made, g := &overview{At: time.Now()}, newLoader(s.options.Logger)
	load(req.ctx(), g, &made.Stats, req.client.Stats)
	load(req.ctx(), g, &made.Failures, func(ctx context.Context) (notifyq.Failures, error) {
		return req.client.Failures(ctx, notifyq.FailuresParams{})
	})
	if err := g.wait(); err != nil {
		return err
	}
	made.Workers.Unavailable = true // tenants do not see worker problems
	req.render(http.StatusOK, "home", "Overview", homePage{overview: made, Problems: made.problems(made.At)})
	return nil
}

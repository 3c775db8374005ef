package diagnose

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/base/shell"
	"github.com/notifyq/notifyq/internal/policy/tenant"
	"github.com/notifyq/notifyq/internal/store"
)

// budgetAlert is a budget that is nearly or fully used.
type budgetAlert struct {
	Channel
	spender store.JobSource
	waiting store.JobSource
}

// budgetExhausted reports whether jobs below HIGH priority must wait.
func (c *Channel) budgetExhausted() bool { return c.BudgetUsed >= c.Budget.Daily-c.Budget.Reserve }

func (r Reader) loadBudgetUse(ctx context.Context, channels []Channel) error {
	budgets := store.TenantLimits{Tenant: store.AllTenants, Quotas: map[string]store.Quota{}}
	for i := range channels {
		if c := &channels[i]; c.Budget.Daily > 0 {
			budgets.Quotas[c.Name] = c.Budget
		}
	}

	used, err := tenant.QuotasUsed(ctx, r.Store, r.Pool, []store.TenantLimits{budgets})
	for i := range channels {
		channels[i].BudgetUsed = used[store.QuotaKey{Tenant: store.AllTenants, Channel: channels[i].Name}].Today
	}
	return err
}

// budgetAlerts applies the threshold of 80% to the part outside the reserve, so that a warning always precedes the first wait.
func (r Reader) budgetAlerts(ctx context.Context, channels []Channel) (all []budgetAlert, err error) {
	for i := range channels {
		a := budgetAlert{Channel: channels[i]}
		if a.Budget.Daily == 0 || 5*a.BudgetUsed < 4*(a.Budget.Daily-a.Budget.Reserve) {
			continue
		}

		var held []string
		for j := range channels {
			if name := channels[j].Name; a.budgetExhausted() && store.Covers(a.Name, name) {
				held = append(held, name)
			}
		}

		a.spender, a.waiting, err = r.Store.BudgetSources(ctx, r.Pool, a.Name, held)
		if err != nil {
			return nil, err
		}

		all = append(all, a)
	}

	return all, nil
}

// budgetProblems tells a tenant only that its own jobs wait.
func (s *snapshot) budgetProblems() (all []Problem) {
	for _, w := range s.limitWaits {
		p := Problem{
			Code:    ProblemBudgetExhausted,
			Level:   LevelWarning,
			Channel: w.Channel,
			Text:    "Due " + w.Channel + " jobs wait for the channel's daily budget.",
		}

		if s.tenant != nil && w.Budget && w.For > 0 && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}

	for i := range s.budgets {
		all = append(all, s.budgets[i].problem(s.now))
	}
	return all
}

func (a *budgetAlert) problem(now time.Time) Problem {
	p := Problem{
		Code:     ProblemBudgetLow,
		Level:    LevelWarning,
		Channel:  a.Name,
		Tenant:   a.spender.Tenant,
		Category: a.spender.Category,
		Text:     fmt.Sprintf("%s has used %d of its daily budget of %d.", a.Name, a.BudgetUsed, a.Budget.Daily),
		Advice:   Advice{Do: "If this traffic is expected, raise the budget. Otherwise, stop its source."},
	}

	if a.budgetExhausted() {
		p.Code = ProblemBudgetExhausted
		if a.BudgetUsed < a.Budget.Daily {
			p.Text += " The rest is reserved for HIGH jobs."
		} else if a.waiting.Jobs > 0 {
			p.Level = LevelCritical
		}
		p.Text += " Further jobs wait until midnight UTC."
	}

	if a.spender.Jobs > 0 {
		p.Text += " The largest share went to " + sourceText(a.spender) + "."
	}

	if w := a.waiting; a.hasExcess() {
		p.Text += " The largest waiting share is " + sourceText(w) + "."
		if int64(w.Jobs) >= min(a.Budget.Daily-a.Budget.Reserve, store.WaitingSample)/2 {
			p.Level = LevelCritical
			p.Text += " Unless they are cancelled, at least " + count(w.Jobs, "such job") + " will use the next days' budgets before newer jobs."
		}

		p.Do += " Then cancel the excess, or the next day's budget sends it."
		words := []string{"notifyq", "cancel", "-channel", w.Channel, "-scheduled-until", now.UTC().Add(time.Second).Format(time.RFC3339)}
		for _, filter := range [][2]string{{"tenant", w.Tenant}, {"category", w.Category}} {
			if filter[1] == "" {
				words = append(words, "-no-"+filter[0])
			} else {
				words = append(words, flagWith(filter[0], filter[1])...)
			}
		}

		p.Command = shell.Join(append(words, "-priority", [...]string{1: "LOW", "NORMAL", "HIGH"}[w.Priority])...)
	}

	return p
}

// hasExcess reports whether the largest waiting share looks like the cause. Once that is cancelled, the next largest may be a
// few login codes.
func (a *budgetAlert) hasExcess() bool {
	w := a.waiting
	spent := w.Tenant == a.spender.Tenant && w.Category == a.spender.Category && w.Priority != priorityHigh
	return (w.Jobs > 0 && spent) || int64(w.Jobs) > min(a.Budget.Daily/4, 1000)
}

func sourceText(s store.JobSource) string {
	text := "jobs without a tenant"
	if s.Tenant != "" {
		text = "jobs of tenant " + s.Tenant
	}
	if s.Category != "" {
		text += " in the " + s.Category + " category"
	}
	return text
}

// describeBudget has no figures, because they would show a tenant how much the others send.
func describeBudget(s *jobState) Cause {
	p := s.budget.Quota
	channel := s.budget.QuotaChannel
	text := "The " + channel + " channel has used its daily budget"
	if p.Sent+p.Reserved < p.Limit && !s.ForTenant {
		text += ", except for the reserve for HIGH jobs"
	}

	return Cause{
		Text:   text + "." + alsoCovers(channel, s.Job.Channel) + " The job waits at least until " + formatTime(p.End) + ".",
		Until:  p.End,
		Advice: Advice{Do: "To send the job sooner, raise the channel's budget."},
	}
}

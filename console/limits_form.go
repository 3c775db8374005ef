package console

import (
	"cmp"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/form"
)

const secondsPerDay = 24 * 60 * 60

// limitsForm edits a tenant's limits. The fields of each quota end in its row number.
type limitsForm struct{ formData }

// newLimitsForm returns a form that has the entered limits in its fields, and will save what differs from the stored ones.
func newLimitsForm(stored, entered notifyq.TenantLimits) limitsForm {
	channels := quotaChannels(stored, entered)
	values := limitsValues(entered, channels)
	for name, list := range limitsValues(stored, channels) {
		values[form.Was(name)] = list
	}
	return limitsForm{newFormData(values)}
}

// limitsValues formats limits, with a row for each of the channels.
func limitsValues(limits notifyq.TenantLimits, channels []notifyq.Channel) url.Values {
	values := url.Values{}
	set := func(field string, value float64) {
		if value != 0 {
			values.Set(field, strconv.FormatFloat(value, 'f', -1, 64))
		}
	}

	set("RatePerSecond", limits.RatePerSecond)
	set("Backlog", float64(limits.Backlog))
	set("BacklogReserve", float64(limits.BacklogReserve))
	set("Horizon", limits.Horizon.Seconds()/secondsPerDay)
	set("Weight", float64(limits.Weight))

	for _, c := range capFields(&limits.Caps) {
		set(c.Name, float64(*c.Value))
	}

	values.Set("Exempt", strings.Join(limits.Exempt, ", "))
	if limits.CountCopies {
		values.Set("CountCopies", "on")
	}

	for i, channel := range append(slices.Clone(channels), "") { // an empty row for a new quota
		row := strconv.Itoa(i)
		values.Set("Channel"+row, string(channel))
		set("Daily"+row, float64(limits.Quotas[channel].Daily))
		set("Monthly"+row, float64(limits.Quotas[channel].Monthly))
		set("Reserve"+row, float64(limits.Quotas[channel].Reserve))
	}
	return values
}

type capField struct {
	Name  string
	Label string
	Value *int64
}

func capFields(c *notifyq.Caps) []capField {
	return []capField{
		{"ContentBytes", "Content bytes", &c.ContentBytes},
		{"Policies", "Policy overrides", &c.Policies},
		{"PausedGroups", "Paused groups", &c.PausedGroups},
		{"Redrives", "Unfinished redrives", &c.Redrives},
		{"Suppressions", "Manual suppressions", &c.Suppressions},
		{"WebhookEndpoints", "Webhook endpoints", &c.WebhookEndpoints},
		{"Users", "Users", &c.Users},
		{"InboxItems", "Inbox items", &c.InboxItems},
	}
}

// CapFields returns the caps in the order of the form.
func (limitsForm) CapFields(c notifyq.Caps) []capField { return capFields(&c) }

// Amount returns the cap, or 0.
func (c capField) Amount() int64 { return *c.Value }

// QuotaRows returns the row numbers.
func (f limitsForm) QuotaRows() []string {
	var rows []string
	for f.Has("Channel" + strconv.Itoa(len(rows))) {
		rows = append(rows, strconv.Itoa(len(rows)))
	}
	return rows
}

func (f limitsForm) parseLimits() notifyq.TenantLimits {
	l := notifyq.TenantLimits{
		RatePerSecond:  f.parseFloat("RatePerSecond", math.MaxInt32),
		Quotas:         f.parseQuotas(),
		Backlog:        int(f.parseInt("Backlog", 32)),
		BacklogReserve: int(f.parseInt("BacklogReserve", 32)),
		Weight:         int(f.parseInt("Weight", 32)),
	}

	for _, c := range capFields(&l.Caps) {
		*c.Value = f.parseInt(c.Name, 64)
	}

	l.CountCopies = f.Has("CountCopies")
	l.Exempt = splitNames(f.Get("Exempt"))
	if days := f.parseFloat("Horizon", math.MaxInt16); days > 0 {
		l.Horizon = time.Duration(max(math.Round(days*secondsPerDay), 1)) * time.Second
	}

	return l
}

func splitNames(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func (f limitsForm) parseQuotas() map[notifyq.Channel]notifyq.Quota {
	quotas := map[notifyq.Channel]notifyq.Quota{}
	for _, row := range f.QuotaRows() {
		channel := notifyq.Channel(f.text("Channel" + row))
		q := notifyq.Quota{
			Daily:   f.parseInt("Daily"+row, 64),
			Monthly: f.parseInt("Monthly"+row, 64),
			Reserve: f.parseInt("Reserve"+row, 64),
		}

		if q == (notifyq.Quota{}) {
			if channel != "" && form.Changed(f.Values, "Channel"+row) && f.Errors["Daily"+row]+f.Errors["Monthly"+row] == "" {
				f.Errors["Channel"+row] = "Enter a daily or monthly quota for this channel."
			}
			continue
		}
		if _, duplicate := quotas[channel]; duplicate || channel == "" {
			f.Errors["Channel"+row] = "Enter a channel that is not in another row."
			continue
		}

		quotas[channel] = q
	}

	return quotas
}

// zeroRule refuses 0. A person means "nothing" by it, but it would be stored as "no limit".
const zeroRule = "0 is not a limit. Leave the field empty to use the default. To stop sending, pause the tenant."

func (f limitsForm) parseInt(field string, bits int) int64 {
	if f.text(field) == "" {
		return 0
	}

	n, err := strconv.ParseInt(f.text(field), 10, bits)
	switch {
	case err != nil:
		f.Errors[field] = cmp.Or(validationMessages[field], "Enter a whole number without separators.")
	case n == 0:
		f.Errors[field] = zeroRule
	}
	return n
}

// parseFloat parses a number up to a bound that prevents overflow. The library checks the exact range.
func (f limitsForm) parseFloat(field string, bound float64) float64 {
	if f.text(field) == "" {
		return 0
	}

	n, err := strconv.ParseFloat(f.text(field), 64)
	switch {
	case err != nil:
		f.Errors[field] = validationMessages[field]
	case math.IsNaN(n) || n < 0 || n > bound:
		f.Errors[field] = validationMessages[field]
	case n == 0:
		f.Errors[field] = zeroRule
	}
	return n
}

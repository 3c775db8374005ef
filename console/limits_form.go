package console

import (
	"cmp"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

const secondsPerDay = 24 * 60 * 60

// limitsForm edits a tenant's limits. The fields of each quota end in its row number.
type limitsForm struct{ formData }

func newLimitsForm(limits notifyq.TenantLimits) limitsForm {
	form := limitsForm{formData{Values: url.Values{}}}
	set := func(field string, value float64) {
		if value != 0 {
			form.Set(field, strconv.FormatFloat(value, 'f', -1, 64))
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

	form.Set("Exempt", strings.Join(limits.Exempt, ", "))
	if limits.CountCopies {
		form.Set("CountCopies", "on")
	}

	channels := slices.Sorted(maps.Keys(limits.Quotas))
	channels = append(channels, "") // an empty row for a new quota
	for i, channel := range channels {
		row := strconv.Itoa(i)
		form.Set("Channel"+row, string(channel))
		set("Daily"+row, float64(limits.Quotas[channel].Daily))
		set("Monthly"+row, float64(limits.Quotas[channel].Monthly))
		set("Reserve"+row, float64(limits.Quotas[channel].Reserve))
	}
	return form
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
	l.Exempt = strings.Fields(strings.ReplaceAll(f.Get("Exempt"), ",", " "))
	if days := f.parseFloat("Horizon", math.MaxInt16); days > 0 {
		l.Horizon = time.Duration(max(math.Round(days*secondsPerDay), 1)) * time.Second
	}

	return l
}

func (f limitsForm) parseQuotas() map[notifyq.Channel]notifyq.Quota {
	quotas := map[notifyq.Channel]notifyq.Quota{}
	rows := f.QuotaRows()
	for i, row := range rows {
		channel := notifyq.Channel(f.text("Channel" + row))
		if i == len(rows)-1 { // the other rows hold stored names
			channel = f.channel("Channel" + row)
		}

		q := notifyq.Quota{
			Daily:   f.parseInt("Daily"+row, 64),
			Monthly: f.parseInt("Monthly"+row, 64),
			Reserve: f.parseInt("Reserve"+row, 64),
		}

		if q == (notifyq.Quota{}) {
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

// channel accepts the built-in channels in any case, because a quota for "sms" would have no effect.
func (f limitsForm) channel(field string) notifyq.Channel {
	upper := notifyq.Channel(strings.ToUpper(f.text(field)))
	if upper == notifyq.ChannelEmail || upper == notifyq.ChannelSMS || upper == notifyq.ChannelPush {
		return upper
	}
	return notifyq.Channel(f.text(field))
}

func (f limitsForm) parseInt(field string, bits int) int64 {
	n, err := strconv.ParseInt(cmp.Or(f.text(field), "0"), 10, bits)
	if err != nil {
		f.Errors[field] = cmp.Or(validationMessages[field], "Enter a whole number without separators.")
	}
	return n
}

// parseFloat parses a number up to a bound that prevents overflow. The library checks the exact range.
func (f limitsForm) parseFloat(field string, bound float64) float64 {
	n, err := strconv.ParseFloat(cmp.Or(f.text(field), "0"), 64)
	if err != nil {
		f.Errors[field] = validationMessages[field]
		return 0
	}

	if math.IsNaN(n) || n < 0 || n > bound {
		f.Errors[field] = validationMessages[field]
	}
	return n
}

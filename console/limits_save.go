package console

import (
	"net/http"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/form"
)

// saveLimits saves only the values that the operator has changed.
func (s *site) saveLimits(req *request) error {
	data, err := req.formData()
	if err != nil {
		return err
	}

	name := req.r.URL.Query().Get("name")
	submitted := limitsForm{data}
	if err := req.respellQuotas(submitted); err != nil {
		return err
	}
	if err := req.respellExemptions(submitted); err != nil {
		return err
	}

	shown := limitsForm{newFormData(form.Before(data.Values))}.parseLimits()
	entered := submitted.parseLimits()
	op := submitted.operation(req)
	if len(submitted.Errors) > 0 {
		return req.showTenant(name, submitted)
	}

	var merge limitsMerge
	again := submitted // after a refusal, it also has what others have changed
	_, err = req.client.Limits().Update(req.ctx(), name, func(l *notifyq.TenantLimits) {
		merge = limitsMerge{}
		merged := merge.apply(*l, shown, entered)
		again = newLimitsForm(*l, merged)
		if len(merge.conflicts) == 0 {
			*l = merged
		}
	}, op)
	if err != nil {
		if err := again.recordInvalid(err); err != nil {
			return err
		}
		return req.showTenant(name, again)
	}

	page := "tenants" + tenantQuery(name)
	switch {
	case len(merge.conflicts) > 0:
		req.failure = &pageError{
			status: http.StatusConflict,
			title:  "The limits were not saved",
			Do: "Somebody else has changed these since you opened the page: " + strings.Join(merge.conflicts, ", ") +
				". Compare “Limits in effect” with your entries, and save again to replace them.",
		}
		return req.showTenant(name, again)
	case !merge.changed:
		return req.unchanged(page, "No limit was changed.")
	default:
		return req.done(page, "Limits saved.")
	}
}

// respellQuotas corrects the channels that the operator has typed. The others are stored names.
func (req *request) respellQuotas(f limitsForm) error {
	for _, row := range f.QuotaRows() {
		field := "Channel" + row
		if !form.Changed(f.Values, field) {
			continue
		}

		channel, err := req.typedChannel(f.Get(field))
		if err != nil {
			return err
		}
		f.Set(field, string(channel))
	}
	return nil
}

// respellExemptions does the same for new names such as quotas.email.daily.
func (req *request) respellExemptions(f limitsForm) error {
	const prefix = "quotas."

	stored := splitNames(f.Get(form.Was("Exempt")))
	names := splitNames(f.Get("Exempt"))
	for i, name := range names {
		quota, ok := strings.CutPrefix(name, prefix)
		if !ok || slices.Contains(stored, name) {
			continue
		}

		respelled, err := req.typedChannel(quota) // it takes the period for a subchannel, and keeps it
		if err != nil {
			return err
		}
		names[i] = prefix + string(respelled)
	}

	f.Set("Exempt", strings.Join(names, ", "))
	return nil
}

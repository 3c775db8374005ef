package httpapi

import (
	"math"
	"time"

	"github.com/notifyq/notifyq"
)

type tenantLimitsBody struct {
	RatePerSecond  float64              `json:"ratePerSecond,omitempty" minimum:"0" maximum:"1000000" doc:"The send rate across all channels and workers"`
	Quotas         map[string]quotaBody `json:"quotas,omitempty" maxProperties:"100" doc:"Quotas by channel"`
	Backlog        int                  `json:"backlog,omitempty" minimum:"0" maximum:"10000000" doc:"The number of unfinished jobs at which scheduling returns 429"`
	HorizonSeconds int                  `json:"horizonSeconds,omitempty" minimum:"0" maximum:"315360000" doc:"How far ahead a job can be scheduled. Defaults to 365 days"`
	Weight         int                  `json:"weight,omitempty" minimum:"0" maximum:"100" doc:"The share of sending relative to other busy tenants. Defaults to 1"`
	Paused         bool                 `json:"paused,omitempty" doc:"Stop sending. The tenant can still schedule jobs"`
	Reason         string               `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

type quotaBody struct {
	Daily   int64 `json:"daily,omitempty" minimum:"0" maximum:"1000000000000" doc:"Notifications per UTC day"`
	Monthly int64 `json:"monthly,omitempty" minimum:"0" maximum:"1000000000000" doc:"Notifications per calendar month in UTC"`
}

type storedLimitsBody struct {
	_              struct{}             `additionalProperties:"true"`
	Tenant         string               `json:"tenant" example:"acme"`
	RatePerSecond  float64              `json:"ratePerSecond" doc:"0 means no limit"`
	Quotas         map[string]quotaBody `json:"quotas"`
	Backlog        int                  `json:"backlog" doc:"0 means no limit"`
	HorizonSeconds int                  `json:"horizonSeconds" doc:"0 means the default of 365 days"`
	Weight         int                  `json:"weight" doc:"0 means the default of 1"`
	Paused         bool                 `json:"paused"`
	PausedAt       timestamp            `json:"pausedAt" nullable:"true"`
	UpdatedAt      timestamp            `json:"updatedAt" nullable:"true"`
}

type limitsPageBody struct {
	_          struct{}           `additionalProperties:"true"`
	Items      []storedLimitsBody `json:"items" nullable:"false"`
	NextCursor *string            `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}

func encodeLimits(l *notifyq.StoredLimits) storedLimitsBody {
	body := storedLimitsBody{
		Tenant: l.Tenant, RatePerSecond: l.RatePerSecond, Quotas: map[string]quotaBody{}, Backlog: l.Backlog,
		HorizonSeconds: int(l.Horizon / time.Second), Weight: l.Weight, Paused: l.Paused,
		PausedAt: timestamp(l.PausedAt), UpdatedAt: timestamp(l.UpdatedAt),
	}
	for channel, q := range l.Quotas {
		body.Quotas[string(channel)] = quotaBody(q)
	}
	return body
}

// decodeLimits overwrites the fields of l that the body contains.
func (a *api) decodeLimits(body []byte, l *notifyq.TenantLimits) (reason string, err error) {
	d := decoder{whole: "body", model: (*tenantLimitsBody)(nil)}
	if !d.object(body) {
		return "", d.err()
	}
	clamped := func(field string, value []byte) int { return int(max(-1, min(d.integer(field, value), math.MaxInt32))) }
	for name, value := range d.members(body) {
		switch field := string(name); field {
		case "ratePerSecond":
			l.RatePerSecond = d.number(field, value)
		case "quotas":
			a.decodeQuotas(&d, value, l.Quotas)
		case "backlog":
			l.Backlog = clamped(field, value)
		case "horizonSeconds":
			l.Horizon = d.delay(field, value)
		case "weight":
			l.Weight = clamped(field, value)
		case "paused":
			l.Paused = d.boolean(field, value)
		case "reason":
			reason = d.text(field, value)
		default:
			d.unknown(name)
		}
	}
	return reason, d.err()
}

// decodeQuotas rejects unknown channels, because a quota with a misspelled name would silently have no effect.
func (a *api) decodeQuotas(d *decoder, object []byte, quotas map[notifyq.Channel]notifyq.Quota) {
	if !d.is(object[0] == '{', "quotas", object, "must be an object with a member for each channel") {
		return
	}
	seen := map[notifyq.Channel]bool{}
	for name, value := range members(object) {
		channel := a.channel(string(name))
		if !a.serves(channel) || seen[channel] {
			d.fault("quotas", "must name only this server's channels, each at most once")
			return
		}
		seen[channel] = true
		item := decoder{whole: "quotas." + string(channel), model: (*quotaBody)(nil)}
		if value[0] != 'n' && item.object(value) {
			quotas[channel] = decodeQuota(&item, value, quotas[channel])
		}
		d.broken = append(d.broken, item.broken...)
	}
}

func decodeQuota(d *decoder, object []byte, q notifyq.Quota) notifyq.Quota {
	for name, value := range d.members(object) {
		switch field := d.whole + "." + string(name); string(name) {
		case "daily":
			q.Daily = d.integer(field, value)
		case "monthly":
			q.Monthly = d.integer(field, value)
		default:
			d.unknown(name)
		}
	}
	return q
}

package httpapi

import (
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

// A notifyq.SuppressionReason is named type here, because reason is the audit log's text in every request.
var suppressionTypes = []notifyq.SuppressionReason{
	notifyq.SuppressionBounce, notifyq.SuppressionInvalid, notifyq.SuppressionComplaint, notifyq.SuppressionUnsubscribe,
	notifyq.SuppressionStop, notifyq.SuppressionManual,
}

type addSuppressionBody struct {
	Channel    string    `json:"channel" minLength:"1"`
	Address    string    `json:"address" minLength:"1" maxLength:"2048" doc:"An email address, phone number, device token, Web Push endpoint or other recipient"`
	Type       string    `json:"type,omitempty" enum:"bounce,invalid,complaint,unsubscribe,stop,manual" doc:"Defaults to manual. Only stop and manual block all essential categories"`
	Category   string    `json:"category,omitempty" minLength:"1" maxLength:"64" doc:"Suppress only this category"`
	Tenant     string    `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Defaults to the key's tenant, or else to jobs without a tenant"`
	AllTenants bool      `json:"allTenants,omitempty" doc:"Suppress the address for every tenant"`
	ExpiresAt  time.Time `json:"expiresAt,omitempty" doc:"By default, the entry does not expire"`
	Reason     string    `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name. If it is the name of a type, it is also the default of type"`
}

type searchSuppressionsBody struct {
	Address  string    `json:"address,omitempty" minLength:"1" maxLength:"2048" doc:"Filter by address, in any spelling. It also finds erased entries"`
	Tenant   string    `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Filter by tenant"`
	Channel  string    `json:"channel,omitempty" minLength:"1" doc:"Filter by channel"`
	Category string    `json:"category,omitempty" minLength:"1" maxLength:"64" doc:"Filter by category"`
	Type     string    `json:"type,omitempty" enum:"bounce,invalid,complaint,unsubscribe,stop,manual"`
	Since    time.Time `json:"since,omitempty" doc:"Include only entries created at or after this time"`
	Until    time.Time `json:"until,omitempty" doc:"Include only entries created before this time"`
	Limit    int       `json:"limit,omitempty" minimum:"1" maximum:"1000" default:"50"`
	Cursor   string    `json:"cursor,omitempty" doc:"The nextCursor of the previous page"`
}

type removeSuppressionsBody struct {
	Address  string    `json:"address,omitempty" minLength:"1" maxLength:"2048" doc:"Filter by address, in any spelling. It also finds erased entries"`
	Tenant   string    `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Filter by tenant"`
	Channel  string    `json:"channel,omitempty" minLength:"1" doc:"Filter by channel"`
	Category string    `json:"category,omitempty" minLength:"1" maxLength:"64" doc:"Filter by category"`
	Type     string    `json:"type,omitempty" enum:"bounce,invalid,complaint,unsubscribe,stop,manual"`
	Since    time.Time `json:"since,omitempty" doc:"Include only entries created at or after this time"`
	Until    time.Time `json:"until,omitempty" doc:"Include only entries created before this time"`
	Reason   string    `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name. If it is the name of a type, it is also the default of type"`
}

type suppressionBody struct {
	_          struct{}  `additionalProperties:"true"`
	ID         string    `json:"id" format:"uuid"`
	Tenant     *string   `json:"tenant"`
	AllTenants bool      `json:"allTenants"`
	Channel    string    `json:"channel" example:"EMAIL"`
	Address    *string   `json:"address" doc:"The normalized address, or null if only its hash is stored"`
	Category   *string   `json:"category" doc:"Null means all categories"`
	Type       string    `json:"type" enum:"bounce,invalid,complaint,unsubscribe,stop,manual"`
	Provider   *string   `json:"provider" doc:"The provider that reported the address, if it has a name"`
	Code       *string   `json:"code" doc:"The provider's error code"`
	JobID      *string   `json:"jobId" format:"uuid" doc:"The job that caused the entry"`
	CreatedAt  timestamp `json:"createdAt"`
	ExpiresAt  timestamp `json:"expiresAt" nullable:"true"`
}

type suppressionsBody struct {
	_          struct{}          `additionalProperties:"true"`
	Items      []suppressionBody `json:"items" nullable:"false"`
	NextCursor *string           `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}

type removedSuppressionsBody struct {
	_       struct{} `additionalProperties:"true"`
	Removed int      `json:"removed" minimum:"0"`
}

func encodeSuppression(s *notifyq.Suppression) suppressionBody {
	return suppressionBody{
		ID: s.ID.String(), Tenant: orNull(s.Tenant), AllTenants: s.AllTenants, Channel: string(s.Channel), Address: orNull(s.Address),
		Category: orNull(s.Category), Type: string(s.Reason), Provider: orNull(s.Provider), Code: orNull(s.Code), JobID: idOrNull(s.JobID),
		CreatedAt: timestamp(s.CreatedAt), ExpiresAt: timestamp(s.ExpiresAt),
	}
}

// suppressionRequest holds the members of all three request bodies.
type suppressionRequest struct {
	notifyq.SuppressionFilter
	allTenants          bool
	expiresAt           time.Time
	limit               int
	cursor, auditReason string
}

// decodeSuppressionRequest accepts the members that d's model has.
func (a *api) decodeSuppressionRequest(d decoder, body []byte) (r suppressionRequest, err error) {
	if d.whole = "body"; !d.object(body) {
		return r, d.err()
	}
	var given []string
	for name, value := range d.members(body) {
		if field := string(name); slices.Contains(memberNames(d.model), field) {
			given = append(given, field)
			r.decode(&d, field, value)
		} else {
			d.unknown(name)
		}
	}
	if d.err() == nil {
		d.complete(given...)
	}
	if named := normalize(r.auditReason, suppressionTypes); r.Reason == "" && slices.Contains(suppressionTypes, named) {
		r.Reason = named
	}
	r.Channel = a.channel(string(r.Channel))
	return r, d.err()
}

func (r *suppressionRequest) decode(d *decoder, field string, value []byte) {
	switch field {
	case "address":
		r.Address = d.filter(field, value)
	case "tenant":
		r.Tenant = d.filter(field, value)
	case "channel":
		r.Channel = notifyq.Channel(d.filter(field, value))
	case "category":
		r.Category = d.filter(field, value)
	case "type":
		if r.Reason = word(d, field, value, suppressionTypes...); r.Reason != "" && !slices.Contains(suppressionTypes, r.Reason) {
			d.fault(field, "must be bounce, invalid, complaint, unsubscribe, stop or manual")
		}
	case "since":
		r.Since = d.time(field, value)
	case "until":
		r.Until = d.time(field, value)
	case "allTenants":
		r.allTenants = d.boolean(field, value)
	case "expiresAt":
		r.expiresAt = d.time(field, value)
	case "limit":
		r.limit = d.count(field, value, maxLimit)
	case "cursor":
		r.cursor = d.filter(field, value)
	case "reason":
		r.auditReason = d.text(field, value)
	}
}

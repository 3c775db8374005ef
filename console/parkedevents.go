package console

import (
	"net/http"
	"net/url"
	"strconv"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

const (
	// A page lists parkedPerPage events and counts up to parkedCounted more.
	parkedPerPage = 20
	parkedCounted = 180
	// maxResent limits the events redriven by one request.
	maxResent = 1000
)

var errNoEvent = &pageError{
	status: http.StatusNotFound,
	title:  "Event not found",
	Do:     "It may have been published and deleted.",
}

// parkedEvent adds template methods to a parked event.
type parkedEvent struct{ notifyq.ParkedEvent }

// parkedEvents serves the parked events of one endpoint, or of all endpoints if none is named.
func (s *site) parkedEvents(req *request) error {
	return s.showParkedEvents(req, formData{Values: url.Values{"PerSecond": {defaultRate}}})
}

// parkedEventsPage is the template data for the list of parked events.
type parkedEventsPage struct {
	formData
	Name    string
	From    string
	Next    string
	Address url.Values // the query that selects the endpoint
	Of      *endpoint
	Events  []parkedEvent
	Parked  int
	Left    int
	More    bool // Parked is a lower bound
}

func (s *site) showParkedEvents(req *request, f formData) error {
	query := req.r.URL.Query()
	of, err := s.endpointFrom(req)
	if err != nil {
		return err
	}

	p := notifyq.ParkedParams{Endpoint: endpointName(req), Limit: parkedPerPage, Cursor: query.Get("from")}
	page, err := req.client.ListParked(req.ctx(), p)
	if err != nil {
		return err
	}

	parked := len(page.Events)
	if page.Next != "" {
		more, err := req.client.ListParked(req.ctx(), notifyq.ParkedParams{
			Endpoint: p.Endpoint,
			Limit:    parkedCounted,
			Cursor:   page.Next,
		})
		if err != nil {
			return err
		}
		parked += len(more.Events)
	}

	events := make([]parkedEvent, len(page.Events))
	for i := range page.Events {
		events[i] = parkedEvent{page.Events[i]}
	}

	left, _ := strconv.ParseUint(query.Get("left"), 10, 31) // untrusted, but only displayed as a number
	title := "Parked events"
	if p.Endpoint != "" {
		title = "Parked events for " + p.Endpoint
	}

	pageData := parkedEventsPage{
		formData: f,
		Name:     p.Endpoint,
		From:     p.Cursor,
		Next:     page.Next,
		Address:  url.Values{"of": {p.Endpoint}},
		Of:       of,
		Events:   events,
		Parked:   parked,
		Left:     int(left),
		More:     parked == parkedPerPage+parkedCounted,
	}
	req.render(f.status(), "heldevents", title, pageData)

	return nil
}

func (s *site) redriveEvent(req *request) error {
	op, err := req.operation()
	if err != nil {
		return err
	}

	id, err := uuid.Parse(req.r.PathValue("id"))
	if err != nil {
		return errNoEvent
	}

	if err := req.client.RedriveEvent(req.ctx(), id, op); err != nil {
		return replaceNotFound(err, errNoEvent)
	}

	return req.done(parkedEventsURL(endpointName(req)), "event-redriven")
}

func (s *site) redriveEvents(req *request) error {
	f, err := req.formData()
	if err != nil {
		return err
	}

	p := notifyq.RedriveEventsParams{
		Endpoint:  endpointName(req),
		Limit:     maxResent,
		PerSecond: f.rate(),
		Operation: f.operation(req),
	}

	if p.Endpoint == "" {
		p.Reason = notifyq.ParkedExhausted // a disabled endpoint's events would be parked again and use up the limit
		if f.Get("Cause") == "refused" {
			p.Reason = notifyq.ParkedRefused
		}
	}

	if len(f.Errors) > 0 {
		return s.showParkedEvents(req, f)
	}

	result, err := req.client.RedriveEvents(req.ctx(), p)
	if err != nil {
		if err := f.recordInvalid(err); err != nil {
			return err
		}
		return s.showParkedEvents(req, f)
	}

	return req.done(parkedEventsURL(p.Endpoint)+"&left="+strconv.Itoa(result.Remaining), "events-redriven")
}

// Job returns the ID of the event's job, or "" if it has none.
func (e parkedEvent) Job() string {
	if e.JobID == uuid.Nil {
		return ""
	}
	return e.JobID.String()
}

// Why describes why the event is parked.
func (e parkedEvent) Why() string {
	switch e.Reason {
	case notifyq.ParkedDisabled:
		return "endpoint disabled"
	case notifyq.ParkedRefused:
		return "permanent error"
	case notifyq.ParkedExhausted:
		return "retries exhausted"
	default:
		return string(e.Reason)
	}
}

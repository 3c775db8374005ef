package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"time"
)

type webhookDelivery struct {
	EventID, Topic, State, LastError string
	Failures                         int
	CreatedAt                        time.Time
}

// filter returns the parameters that select deliveries.
func (c *webhookCall) filter() (map[string]string, error) {
	since, sinceErr := c.moment("-since", c.since)
	until, untilErr := c.moment("-until", c.until)
	given := map[string]string{}
	for name, value := range map[string]string{"eventId": c.event, "state": c.state, "since": since, "until": until} {
		if value != "" {
			given[name] = value
		}
	}
	return given, cmp.Or(sinceErr, untilErr)
}

func (c *webhookCall) deliveries(ctx context.Context) error {
	filter, err := c.filter()
	if err != nil {
		return err
	}
	for name, value := range filter {
		c.query.Set(name, value)
	}
	c.query.Set("limit", strconv.Itoa(c.limit))
	var page webhookPage
	if _, err := c.get(ctx, c.path("/deliveries"), &page); err != nil {
		return err
	}
	if page.NextCursor != "" {
		defer c.warn("More deliveries match. Raise -limit, or use -until.")
	}
	header := []column{{name: "EVENT"}, {name: "TOPIC"}, {name: "STATE"}, {name: "FAILURES"}, {name: "CREATED"}, {name: "LAST ERROR"}}
	return printItems(c.session, page.Items, "No deliveries match.", header, func(d *webhookDelivery) []string {
		return []string{d.EventID, d.Topic, d.State, number(d.Failures), c.ago(d.CreatedAt), cut(d.LastError, 80)}
	})
}

func (c *webhookCall) replay(ctx context.Context) error {
	body, err := c.filter()
	if err != nil {
		return err
	}
	if c.event+c.state+c.since == "" {
		return usageError("replay needs -event, -state or -since")
	}
	body["reason"] = *c.reason
	for total := 0; ; {
		var step struct {
			Replayed   int
			NextCursor string
		}
		_, err := c.post(ctx, c.path("/replay"), body, &step)
		switch total += step.Replayed; {
		case err != nil && total > 0:
			return &failure{exitRemain, strings.TrimSuffix(err.Error(), ".") + ". " + count(total, "event") + " replayed so far"}
		case err != nil:
			return err
		case step.NextCursor == "":
			return c.result(json.RawMessage(`{"replayed":`+strconv.Itoa(total)+`}`), nil, count(total, "event")+" queued for replay.")
		}
		body["cursor"] = step.NextCursor
	}
}

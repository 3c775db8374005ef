package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"html/template"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
)

// These are the stored payloads that prepare turns into mails.
type (
	reminder struct {
		Language string    `json:"language"`
		StartsAt time.Time `json:"startsAt"`
	}
	comment struct {
		Text string `json:"text"`
	}
)

func prepare(_ context.Context, d *notifyq.Delivery) error {
	var err error
	switch {
	case d.Items != nil:
		d.Payload, err = renderComments(d.Items)
	case d.Category == "reminder":
		d.Payload, err = renderReminder(d.Payload)
	}
	return err
}

type translation struct {
	subject string
	body    *template.Template
}

var reminders = map[string]translation{
	"en": {"See you soon", template.Must(template.New("").Parse(`<p>Your class starts at {{.StartsAt.Format "3:04 PM"}}.</p>`))},
	"de": {"Bis gleich", template.Must(template.New("").Parse(`<p>Ihr Kurs beginnt um {{.StartsAt.Format "15:04"}} Uhr.</p>`))},
}

func renderReminder(stored json.RawMessage) (json.RawMessage, error) {
	var r reminder
	if err := json.Unmarshal(stored, &r); err != nil {
		return nil, notifyq.Permanent(err)
	}

	t := cmp.Or(reminders[r.Language], reminders["en"])
	var html strings.Builder
	if err := t.body.Execute(&html, r); err != nil {
		return nil, err // retried, so a corrected template still applies
	}

	return message.Email{Subject: t.subject, HTML: html.String()}.Payload()
}

func renderComments(items []notifyq.DigestItem) (json.RawMessage, error) {
	comments, err := notifyq.DecodeItems[comment](items)
	if err != nil {
		return nil, notifyq.Permanent(err)
	}
	subject := fmt.Sprint("New comments: ", len(comments))
	return message.Email{Subject: subject, Text: "The latest: " + comments[len(comments)-1].Text}.Payload()
}

package main

import (
	"encoding/json"
	"maps"

	"github.com/notifyq/notifyq/users"
)

// members are those of a request to notify_json.
type members = map[string]any

// laterTemplates are deployed with the upgrade, so only the test's workers have them.
var laterTemplates = map[string]string{
	"welcome/email.tmpl": `{{define "subject"}}Welcome{{end}}{{define "text"}}{{.Data.comment}}{{end}}`,
	"welcome/inbox.tmpl": `{{define "title"}}Welcome{{end}}{{define "body"}}{{.Data.comment}}{{end}}`,
}

// notifyJSON stores a notice request for one user.
func (f *features) notifyJSON(key, user string, more members) json.RawMessage {
	all := members{
		"idempotencyKey": key,
		"tenant":         "acme",
		"category":       "reminder",
		"template":       "mention",
		"to":             []string{user},
		"data":           variables(key),
	}
	maps.Copy(all, more)
	text, err := json.Marshal(all)
	check(err)

	var detail *string
	check(f.pool.QueryRow(f.ctx, "select detail from notify_json($1)", string(text)).Scan(&detail))
	if detail != nil {
		panic(key + ": " + *detail)
	}
	return text
}

func newUser(id, timeZone string) []members {
	return []members{{
		"id":        id,
		"locale":    "de",
		"timeZone":  timeZone,
		"addresses": members{"EMAIL": id + "@features.test"},
	}}
}

// noticeRequests lets the running worker apply one request, refuse one, find nobody for one and postpone one.
func (f *features) noticeRequests() {
	f.kept.AppliedRequest = f.notifyJSON("json-sent", "sue", members{"newUsers": newUser("sue", "Europe/Berlin"), "group": "json-sent"})
	f.until("exists (select from notification_jobs where idempotency_key like 'json-sent/%' and status = 'SENT')")

	f.notifyJSON("json-refused", "tom", members{"newUsers": newUser("tom", "Mars/Olympus")})
	f.notifyJSON("json-unreached", "nobody", nil)
	f.until("(select count(outcome) from notice_requests) = 2")

	f.notifyJSON("json-postponed", "sue", members{"template": "welcome"})
	_, err := f.pool.Exec(f.ctx, "update notice_requests set created_at = created_at - interval '1 hour' where outcome is null")
	check(err)
	f.until("exists (select from notice_requests where postponed)")

	// Otherwise this era's next worker could resume it.
	_, err = f.pool.Exec(f.ctx, "update notice_requests set next_attempt_at = next_attempt_at + interval '5 minutes' where postponed")
	check(err)

	f.kept.Templates = maps.Clone(f.kept.Templates)
	maps.Copy(f.kept.Templates, laterTemplates)
}

// leaveNoticeRequests stores requests that no worker sees. Three of them are then overtaken.
func (f *features) leaveNoticeRequests() {
	f.notifyJSON("json-waiting", "val", members{"newUsers": newUser("val", "Europe/Berlin"), "priority": "HIGH"})
	f.notifyJSON("json-expiring", "sue", members{"expiresAt": lastWrite.Add(2 * tenMinutes)})

	f.notifyJSON("json-cancelled", "sue", members{"group": "json-cancelled"})
	_, err := f.client.ForTenant("acme").Group("json-cancelled").Cancel(f.ctx, operator)
	check(err)

	f.notifyJSON("json-replaced", "sue", members{"group": "json-replaced"})
	f.schedule("json-replacement", request{Group: "json-replaced", Replace: true})

	f.notifyJSON("json-retracted", "sue", nil)
	_, err = f.people.RetractForUser(f.ctx, "sue", users.Retraction{Key: "json-retracted"}, operator)
	check(err)
}

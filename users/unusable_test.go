package users_test

import (
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/providers/ses"
	"github.com/notifyq/notifyq/providers/twilio"
	"github.com/notifyq/notifyq/users"
)

const (
	mobile    = "+12025550123"
	plainMail = `{{define "subject"}}s{{end}}{{define "text"}}mail{{end}}`
)

// withoutTemplates gives the app a client that validates whole payloads. It returns the log.
func (a *app) withoutTemplates(validators validatorsByChannel) *strings.Builder {
	a.t.Helper()
	log := new(strings.Builder)
	queue, err := notifyq.NewClient(a.pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema:   a.db.Schema,
		Logger:   slog.New(slog.NewTextHandler(log, nil)),
		Payloads: validators,
	}))
	require.NoError(a.t, err)

	a.Client, err = users.New(a.pool, queue, users.Config{})
	require.NoError(a.t, err)
	return log
}

// plainNotice has a valid payload for every channel, except that it has payload for one. An empty payload is left out.
func plainNotice(key string, channel notifyq.Channel, payload string, to ...string) users.Notice {
	extra := map[notifyq.Channel]json.RawMessage{
		users.Inbox: []byte(`{"title":"item"}`),
		email:       []byte(`{"subject":"s","text":"mail"}`),
		sms:         []byte(`{"text":"sms"}`),
	}

	extra[channel] = []byte(payload)
	if payload == "" {
		delete(extra, channel)
	}
	return users.Notice{Key: key, Category: "news", To: to, Extra: extra}
}

// requireSkipped checks that only one of a notice's three channels is left out, and that the notice is refused without the others.
func (a *app) requireSkipped(n users.Notice, channel notifyq.Channel, reason string) {
	a.t.Helper()
	alone := n
	alone.Channels = []notifyq.Channel{channel}
	_, err := a.Notify(a.t.Context(), alone)
	require.ErrorIs(a.t, err, notifyq.ErrInvalid, n.Key)
	require.ErrorContains(a.t, err, reason, n.Key)

	result := a.notify(n)
	require.Regexp(a.t, "^"+string(channel)+": .*"+reason, result.Warning, n.Key)
	require.Equal(a.t, users.Result{Replayed: []string{"ann"}}, a.notify(n), n.Key)

	outcomes := a.outcomes("ann")
	require.Contains(a.t, outcomes, string(channel)+"=SKIPPED/no_content", n.Key)
	require.Equal(a.t, 1, strings.Count(outcomes, "SKIPPED"), outcomes)
	require.Equal(a.t, 3, strings.Count(outcomes, "="), outcomes)
	require.Len(a.t, a.run(0), len(result.Jobs), n.Key)
}

func newThreeChannels(t *testing.T) *app {
	t.Helper()
	a := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email, UnlessRead: true}, users.Via{Channel: sms})
	a.put(person("ann", home, mobile))
	return a
}

func TestAnUnusablePayloadSkipsOnlyItsChannel(t *testing.T) {
	t.Parallel()
	a := newThreeChannels(t)
	a.withoutTemplates(validatorsByChannel{email: ses.Check, sms: twilio.Check})
	long := strings.Repeat("x", 17_000)
	for key, c := range map[string]struct {
		channel         notifyq.Channel
		payload, reason string
	}{
		"large data":   {users.Inbox, `{"title":"t","data":{"diff":"` + long + `"}}`, "within 16384 bytes"},
		"long URL":     {users.Inbox, `{"title":"t","url":"/` + long + `"}`, "within 16384 bytes"},
		"script":       {users.Inbox, `{"title":"t","url":"javascript:x"}`, "runs no script"},
		"no text":      {users.Inbox, `{"title":""}`, "a title or a body"},
		"wrong type":   {users.Inbox, `{"title":1}`, "as strings"},
		"no item":      {users.Inbox, ``, "is required"},
		"no subject":   {email, `{"text":"mail"}`, "subject"},
		"long message": {sms, `{"text":"` + long + `"}`, "1600"},
		"huge payload": {sms, `{"text":"` + strings.Repeat(long, 4) + `"}`, "at most 65536 bytes"},
	} {
		a.requireSkipped(plainNotice(key, c.channel, c.payload, "ann"), c.channel, c.reason)
	}
}

func TestAnUnusableTemplateSkipsOnlyItsChannel(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newThreeChannels(t)
	for key, c := range map[string]struct {
		channel               notifyq.Channel
		source, extra, reason string
	}{
		"large data":     {users.Inbox, `{{define "title"}}t{{end}}{{define "json"}}{"data":"` + strings.Repeat("x", 17_000) + `"}{{end}}`, "", "16384"},
		"large extra":    {users.Inbox, `item`, `{"data":"` + strings.Repeat("x", 17_000) + `"}`, "16384"},
		"script":         {users.Inbox, `{{define "title"}}t{{end}}{{define "url"}}{{.Data.script}}{{end}}`, "", "javascript"},
		"empty item":     {users.Inbox, `{{.Data.empty}}`, "", "empty"},
		"no file":        {users.Inbox, ``, "", "has no file"},
		"empty subject":  {email, `{{define "subject"}}{{.Data.empty}}{{end}}{{define "text"}}t{{end}}`, "", "subject"},
		"bad attachment": {email, plainMail, `{"attachments":[{"filename":"a","content":"?"}]}`, "base64"},
		"empty message":  {sms, `{{.Data.empty}}`, "", "empty"},
	} {
		files := map[string]string{"inbox": "item", "email": plainMail, "sms": "sms"}
		files[strings.ToLower(string(c.channel))] = c.source
		if c.source == "" {
			delete(files, "inbox")
		}
		a.withFiles(files)

		n := news(key, "ann")
		n.Data = []byte(`{"empty":"","script":"javascript:x"}`)
		if c.extra != "" {
			n.Extra = map[notifyq.Channel]json.RawMessage{c.channel: []byte(c.extra)}
		}
		a.requireSkipped(n, c.channel, c.reason)
	}
}

func TestAFallbackReplacesAnUnusableChannel(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: sms, Fallback: email, FallbackAfter: time.Hour})
	a.withoutTemplates(validatorsByChannel{email: ses.Check, sms: twilio.Check})
	a.put(person("ann", home, mobile))

	// The first payload fails in its validator, and the second before it.
	for key, size := range map[string]int{"a": 2000, "b": 70_000} {
		a.notify(plainNotice(key, sms, `{"text":"`+strings.Repeat("x", size)+`"}`, "ann"))
		require.Equal(t, []string{home + " mail"}, a.run(0))
		require.Contains(t, a.outcomes("ann"), "SMS=SKIPPED/no_content")
	}

	for key, mail := range map[string]string{"c": `{"text":"mail"}`, "d": `{"text":"` + strings.Repeat("x", 10<<20) + `"}`} {
		a.notify(plainNotice(key, email, mail, "ann"))
		require.Equal(t, []string{mobile + " sms"}, a.run(0))
		require.Contains(t, a.outcomes("ann"), "EMAIL=SKIPPED/no_content")
	}
}

func TestAUserWithOnlyTheUnusableChannelIsTriedAgain(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email})
	a.withoutTemplates(nil)
	a.put(person("ann", home), person("ben"))

	_, err := a.Notify(t.Context(), plainNotice("a", users.Inbox, `{}`, "ben"))
	requireInvalid(t, "Extra[INBOX]", err)
	require.Zero(t, a.count("user_notices"))

	broken := plainNotice("a", users.Inbox, `{}`, "ann", "ben")
	require.Equal(t, []string{"ben"}, a.notify(broken).Unreached)
	require.Equal(t, "a: EMAIL=SKIPPED/no_contact INBOX=SKIPPED/no_content", a.outcomes("ben"))

	repeat := a.notify(broken)
	require.Equal(t, []string{"ann"}, repeat.Replayed)
	require.Equal(t, []string{"ben"}, repeat.Unreached)

	require.Empty(t, a.notify(plainNotice("a", users.Inbox, `{"title":"t"}`, "ben")).Unreached)
}

func TestOneUsersUnusableMailSkipsNobodyElses(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email})
	a.withFiles(map[string]string{
		"inbox": "item",
		"email": `{{define "subject"}}{{index .Data.subjects .User.ID}}{{end}}{{define "text"}}mail{{end}}`,
	})
	a.put(person("ann", home), person("ben", "ben@example.com"))

	n := news("a", "ann", "ben")
	n.Data = []byte(`{"subjects":{"ann":"","ben":"s"}}`)
	require.Contains(t, a.notify(n).Warning, "subject")
	require.Equal(t, []string{"ben@example.com mail"}, a.run(0))
	require.Equal(t, "a: EMAIL=SKIPPED/no_content INBOX=SENT/unseen", a.outcomes("ann"))
}

func TestAValidatorsWordsAboutAPayloadAreNotLogged(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newThreeChannels(t)
	log := a.withoutTemplates(validatorsByChannel{sms: func(payload json.RawMessage) error { return errors.New(string(payload)) }})

	require.Contains(t, a.notify(plainNotice("a", sms, `{"text":"481516"}`, "ann")).Warning, "SMS: ")
	require.Contains(t, log.String(), "notice.incomplete")
	require.NotContains(t, log.String(), "481516")
}

func TestAMistakeInTheCallStillRefusesEveryChannel(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newThreeChannels(t)
	a.withFiles(map[string]string{"inbox": "{{.Data.other}}", "email": plainMail, "sms": "sms"})
	_, err := a.Notify(t.Context(), news("a", "ann"))
	require.ErrorContains(t, err, ".Data.other is missing")

	a.withoutTemplates(nil)
	_, err = a.Notify(t.Context(), plainNotice("a", email, `{"text":{"$contentRef":"expired"}}`, "ann"))
	require.ErrorIs(t, err, notifyq.ErrInvalid)

	misspelled := plainNotice("a", sms, ``, "ann")
	misspelled.Extra["sms"] = []byte(`{"text":"sms"}`)
	_, err = a.Notify(t.Context(), misspelled)
	requireInvalid(t, "Extra[SMS]", err)
	require.Zero(t, a.count("notifications")+a.count("user_notices"))
}

package starter_test

import (
	"encoding/json"
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/starter"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/templates"
)

// withBrand loads the starter with another brand file.
func withBrand(t *testing.T, brand string) *templates.Set {
	t.Helper()
	files := fstest.MapFS{}
	for name, text := range contents(t, starter.FS) {
		if text != "" {
			files[name] = &fstest.MapFile{Data: []byte(text)}
		}
	}
	files["notifyq-brand.json"].Data = []byte(brand)

	set, err := templates.New(templates.Config{FS: files})
	require.NoError(t, err)
	require.Empty(t, set.Check())
	return set
}

func samplePayload(t *testing.T, name string) json.RawMessage {
	t.Helper()
	sample, err := fs.ReadFile(starter.FS, name+"/sample.json")
	require.NoError(t, err)

	payload, err := templates.Payload(name, "", json.RawMessage(sample))
	require.NoError(t, err)
	return payload
}

func render(t *testing.T, set *templates.Set, d notifyq.Delivery) message.Email {
	t.Helper()
	d.Channel = notifyq.ChannelEmail
	require.NoError(t, set.Prepare(t.Context(), &d))

	mail, err := message.ParseEmail(optout.Fill(d.Payload, d.UnsubscribeURL))
	require.NoError(t, err)
	return mail
}

func TestMailsAreCompleteWithoutABrand(t *testing.T) {
	t.Parallel()
	set := withBrand(t, `{}`)

	welcome := render(t, set, notifyq.Delivery{Payload: samplePayload(t, "welcome")})
	require.Equal(t, "Welcome", welcome.Subject)
	require.Contains(t, welcome.HTML, `bgcolor="#1a56db"`)
	require.Contains(t, welcome.HTML, "<!--[if mso]>")
	require.Contains(t, welcome.Text, "\n\nGet started (https://example.com/start)\n\n")
	require.NotContains(t, welcome.HTML, "Unsubscribe")

	code := render(t, set, notifyq.Delivery{Payload: samplePayload(t, "login-code")})
	require.Equal(t, "Your login code", code.Subject)
	require.Equal(t, `Your login code

Enter this code to sign in. It expires in 10 minutes.

493817

Never share this code. If you did not ask for it, you can ignore this email.`, code.Text)
}

func TestUneditedFilesShowNoInventedBrand(t *testing.T) {
	t.Parallel()
	unedited, err := fs.ReadFile(starter.FS, "notifyq-brand.json")
	require.NoError(t, err)
	welcome := func(brand string) message.Email {
		return render(t, withBrand(t, brand), notifyq.Delivery{Payload: samplePayload(t, "welcome")})
	}

	const placeholder = `"footer": "Example Inc., 1 Main Street, Springfield"`
	for _, brand := range []string{string(unedited), `{"name": "Example", "url": "", "color": "#1a56db", ` + placeholder + `}`} {
		require.Equal(t, welcome(`{}`), welcome(brand), brand)
	}

	require.Equal(t, welcome(`{"name": "Orbit"}`), welcome(`{"name": "Orbit", `+placeholder+`}`))
	require.Equal(t, "Welcome to Example", welcome(`{"name": "Example"}`).Subject, "somebody has chosen that name")
}

func TestMailsShowTheBrand(t *testing.T) {
	t.Parallel()
	set := withBrand(t, `{"name": "A & B", "url": "https://ab.example", "logoUrl": "https://ab.example/logo.png", "color": "#ffdd00"}`)

	mail := render(t, set, notifyq.Delivery{Payload: samplePayload(t, "welcome")})
	require.Equal(t, "Welcome to A & B", mail.Subject)
	require.Contains(t, mail.HTML, `src="https://ab.example/logo.png" alt="A &amp; B"`)
	require.Regexp(t, `bgcolor="#ffdd00".*\n.*color: #000000`, mail.HTML)
	require.Contains(t, mail.Text, "\nA & B\nhttps://ab.example")
}

func TestDigestListsEveryMention(t *testing.T) {
	t.Parallel()
	d := notifyq.Delivery{Payload: []byte(`{"digest":{}}`), UnsubscribeURL: "https://example.com/stop"}
	for _, author := range []string{"Ben", "Eve"} {
		payload, err := templates.Payload("mention", "", map[string]string{
			"author":  author,
			"title":   "Plan",
			"comment": "<b>Hi\nfrom " + author,
			"url":     "https://example.com/" + author,
		})
		require.NoError(t, err)
		d.Items = append(d.Items, notifyq.DigestItem{Payload: payload})
	}

	mail := render(t, withBrand(t, `{"name": "Orbit", "footer": "Orbit Ltd"}`), d)
	require.Equal(t, "You have 2 new mentions", mail.Subject)
	require.NotContains(t, mail.HTML, "<b>")
	require.Equal(t, `You have 2 new mentions

Ben on Plan (https://example.com/Ben)

<b>Hi
from Ben

Eve on Plan (https://example.com/Eve)

<b>Hi
from Eve

--
Orbit
Orbit Ltd
Unsubscribe: https://example.com/stop`, mail.Text)
}

func TestAChosenDigestHasOneLayout(t *testing.T) {
	t.Parallel()
	set := withBrand(t, `{"name": "Orbit", "logoUrl": "https://orbit.example/logo.png", "footer": "Orbit Ltd"}`)
	long, err := templates.Payload("mention", "", map[string]string{
		"author":  "Eve",
		"title":   "Plan",
		"comment": strings.Repeat("unabridged", 30), // the preheader cuts it
		"url":     "https://example.com/1",
	})
	require.NoError(t, err)

	for _, other := range []string{"mention", "welcome"} {
		items := []notifyq.DigestItem{{ID: uuid.New(), Payload: long}, {ID: uuid.New(), Payload: samplePayload(t, other)}}
		d := notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: []byte(`{"digest":{}}`), Items: items}

		var warnings content.Warnings
		ctx := warnings.In(t.Context())
		content.SetChoice(ctx, &content.Choice{Items: []uuid.UUID{items[0].ID, items[1].ID}})
		require.NoError(t, set.Prepare(ctx, &d), other)
		require.Empty(t, warnings.String(), other)

		mail, err := message.ParseEmail(d.Payload)
		require.NoError(t, err)
		require.Equal(t, 1, strings.Count(mail.HTML, "Orbit Ltd"), other)
		require.Equal(t, 1, strings.Count(mail.Text, "Orbit Ltd"), other)
	}
}

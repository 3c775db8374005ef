package start

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// The samples have their own categories and users, so that a click replaces nothing that a visitor has stored.
const (
	mentionCategory = "sample-mention"
	digestCategory  = "sample-digest"
	bouncer         = "sample-bob"

	// Reader is the user who gets the sample mention.
	Reader = "sample-ann"
)

// IsSample reports whether a category or a user belongs to the samples.
func IsSample(category, user string) bool {
	return category == mentionCategory || category == digestCategory || user == Reader || user == bouncer
}

// mention has the variables of the starter's template "mention".
type mention struct {
	Author  string `json:"author"`
	Title   string `json:"title"`
	Comment string `json:"comment"`
	URL     string `json:"url"`
}

var mentions = []mention{{
	Author:  "Ben",
	Title:   "Launch plan",
	Comment: "@Ann, could you check the dates?",
	URL:     "https://example.com/comments/1",
}, {
	Author:  "Chloe",
	Title:   "Pricing page",
	Comment: "@Ann, the new table is ready for review.",
	URL:     "https://example.com/comments/2",
}, {
	Author:  "Omar",
	Title:   "Release notes",
	Comment: "Thanks, @Ann. I have added your changes.",
	URL:     "https://example.com/comments/3",
}}

func (m mention) encode() string {
	encoded, _ := json.Marshal(m) // strings always encode
	return string(encoded)
}

// UsesOwn reports whether set has a template "mention" that works with the samples' variables. A broken one counts, so that the
// starter does not hide its mistake. set may be nil.
func UsesOwn(set *templates.Set) bool {
	if set == nil {
		return false
	}
	if core.Of(set).IsBroken("mention") {
		return true
	}

	reference := `{"name":"mention","data":` + mentions[0].encode() + `}`
	payload := content.WithTemplate([]byte(`{}`), []byte(reference), content.User{ID: Reader, Name: "Ann"})
	for _, channel := range []notifyq.Channel{notifyq.ChannelEmail, users.Inbox} {
		if _, err := set.Render(notifyq.Notification{Channel: channel, Payload: payload}); err != nil {
			return false
		}
	}
	return true
}

// request is a call of the HTTP API. The page's script sends it, and the page shows it as a curl command.
type request struct {
	Method string `json:"method"`
	Path   string `json:"path"`
	Body   string `json:"body"`
}

// plan has the requests of each sample. The last one returns the job.
type plan struct {
	Mention []request `json:"mention"`
	Digest  []request `json:"digest"`
	Bounce  []request `json:"bounce"`
}

// newPlan uses new idempotency keys, so that every click sends something. It also uses a new address, because a bounce
// suppresses the old one.
func newPlan() plan {
	tag := strings.ToLower(rand.Text()[:8])
	p := plan{
		Mention: append(mentionSetup(), notify("mention-"+tag, mentionCategory, Reader, mentions[0])),
		Bounce: append(declareMentions(),
			putUser(bouncer, "Bob", "bounce+"+tag+"@example.com"),
			notify("bounce-"+tag, mentionCategory, bouncer, mentions[0]),
		),
		Digest: append(declare(digestCategory, "Mention digests", `{"channel": "EMAIL", "digestSeconds": 900}`), putReader()),
	}

	for i, m := range mentions {
		p.Digest = append(p.Digest, notify(fmt.Sprintf("digest-%s-%d", tag, i+1), digestCategory, Reader, m))
	}
	return p
}

func mentionSetup() []request { return append(declareMentions(), putReader()) }

func declareMentions() []request {
	return declare(mentionCategory, "Mentions", `{"channel": "INBOX"}, {"channel": "EMAIL"}`)
}

func declare(category, title, via string) []request {
	return []request{{
		Method: http.MethodPut,
		Path:   "policies/" + category,
		Body:   `{"unsubscribe": true, "reason": "sample"}`, // API_REQUIRE_REASON may be set
	}, {
		Method: http.MethodPut,
		Path:   "categories/" + category,
		Body:   fmt.Sprintf(`{"title": %q, "via": [%s]}`, title, via),
	}}
}

func putReader() request { return putUser(Reader, "Ann", "ann@example.org") }

func putUser(id, name, address string) request {
	return request{
		Method: http.MethodPut,
		Path:   "users/" + id,
		Body:   fmt.Sprintf(`{"name": %q, "addresses": {"EMAIL": %q}}`, name, address),
	}
}

const noticeBody = `{
  "idempotencyKey": %q,
  "category": %q,
  "template": "mention",
  "to": [%q],
  "data": %s
}`

func notify(key, category, user string, m mention) request {
	return request{
		Method: http.MethodPost,
		Path:   "notices",
		Body:   fmt.Sprintf(noticeBody, key, category, user, m.indent("  ", "  ")),
	}
}

func (m mention) indent(prefix, step string) string {
	encoded, _ := json.MarshalIndent(m, prefix, step) // strings always encode
	return string(encoded)
}

// code is what the page shows of the sample mention. A test runs all of it.
type code struct {
	Go, GoSetup     string
	Curl, CurlSetup string
}

const goSetup = `err := client.Policies().Set(ctx, "sample-mention",
	notifyq.Policy{Unsubscribe: true}, notifyq.Operation{})
if err != nil {
	return err
}

err = people.SetCategory(ctx, "sample-mention", users.Category{
	Title: "Mentions",
	Via:   []users.Via{{Channel: users.Inbox}, {Channel: "EMAIL"}},
})
if err != nil {
	return err
}

err = people.Put(ctx, users.User{
	ID:        "sample-ann",
	Name:      "Ann",
	Addresses: map[notifyq.Channel]string{"EMAIL": "ann@example.org"},
})`

const goNotice = `_, err := people.Notify(ctx, users.Notice{
	Key:      %q,
	Category: "sample-mention",
	Template: "mention",
	To:       []string{"sample-ann"},
	Data: []byte(%s),
})`

func newCode(baseURL, key string, needsKey bool) code {
	var setup []string
	for _, r := range mentionSetup() {
		setup = append(setup, r.curl(baseURL, needsKey))
	}

	return code{
		Go:        fmt.Sprintf(goNotice, key, "`"+mentions[0].indent("\t", "\t")+"`"),
		GoSetup:   goSetup,
		Curl:      notify(key, mentionCategory, Reader, mentions[0]).curl(baseURL, needsKey),
		CurlSetup: strings.Join(setup, "\n\n"),
	}
}

// curl relies on the samples having no single quotes.
func (r request) curl(baseURL string, needsKey bool) string {
	command := "curl -sS "
	if r.Method != http.MethodPost {
		command += "-X " + r.Method + " "
	}

	command += "'" + baseURL + "/" + r.Path + "' \\\n"
	if needsKey {
		command += `  -H "Authorization: Bearer $NOTIFYQ_API_KEY" \` + "\n"
	}
	return command + "  -H 'Content-Type: application/json' -d '" + r.Body + "'"
}

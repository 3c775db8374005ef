package e2e_test

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
)

// The default includes two users who need a cleared whole channel to be dated 1970.
var choicesSeed = flag.Uint64("choices-seed", 61, "the first user's seed in TestSystemRollingUpgradeKeepsChoices")

// A topic is a category and a channel. In a choice, either may be "*".
type topic struct{ Category, Channel string }

// SMS is an OptIn channel of news, and undeclared for tips.
var (
	choiceCategories = map[string]string{
		"news":    `{"via":[{"channel":"EMAIL"},{"channel":"SMS","optIn":true}]}`,
		"tips":    `{"via":[{"channel":"EMAIL.tips"}]}`,
		"welcome": `{"via":[{"channel":"SMS"}]}`,
	}
	choiceTopics = []topic{
		{"news", "EMAIL"},
		{"news", "SMS"},
		{"news", "*"},
		{"tips", "EMAIL.tips"},
		{"tips", "*"},
		{"*", "EMAIL"},
		{"*", "EMAIL.tips"},
		{"*", "SMS"},
	}
)

// A release is one version's API and worker.
type release struct {
	name   string
	api    *caller
	worker func() *process
}

// A chooser is a user who makes a random sequence of choices.
type chooser struct {
	id      string
	seed    uint64
	random  *rand.Rand
	writers []*release // one for each action
	moves   int
	history []string

	unsubscribed map[string]bool // the channels on which one of her addresses got an entry
	followed     map[string]bool // the same, before her last move
	subOptOut    map[string]bool // the categories, or "*", in which she has ever turned the subchannel off
	subOptIn     bool            // she has ever turned it on for tips
}

func newChooser(seed uint64) *chooser {
	return &chooser{
		id:           fmt.Sprint("u", seed),
		seed:         seed,
		random:       rand.New(rand.NewPCG(seed, 0)),
		unsubscribed: map[string]bool{},
		subOptOut:    map[string]bool{},
	}
}

// A question is whether one message may go to a user.
type question struct {
	user *chooser
	kind string // list, notice, user's job, plain job or past address
	topic
}

// Ann turns news off through one release, and then neither release may send it. Each user makes random choices through the latest
// release, this version or both. Both then answer the same questions about her.
func TestSystemRollingUpgradeKeepsChoices(t *testing.T) {
	begin(t)
	const key = "people-0123456789abcdef"
	const maxActions = 6
	r := newRolling(t, "USERS=true", "PUBLIC_URL=https://notify.example", "API_KEYS="+key+":*:schedule+read+operate+users",
		"LOG_LEVEL=info", "WEBHOOK_URL=", "WEBHOOK_SECRET=", "WORKER_CONCURRENCY=32", "WORKER_BATCH_SIZE=100",
		"JOB_VISIBILITY_TIMEOUT_SECONDS=60", "CHANNELS=EMAIL,EMAIL.tips,SMS")
	r.migrate()
	oldAPI := r.released("notifyq-api")
	r.awaitReady(oldAPI)
	old := &release{"old", r.probe(oldAPI), func() *process { return r.released("notifyq-worker") }}
	old.api.key = key
	current := &release{"new", r.as(key), func() *process { return r.worker() }}
	for name, body := range choiceCategories {
		old.api.do(http.MethodPut, "/categories/"+name, body).want(http.StatusOK)
	}

	var users []*chooser
	for i := range level.Size[uint64](48, 600) {
		seed := *choicesSeed + i
		u := newChooser(seed)
		writers := [][]*release{{old}, {current}, {old, current}}[seed%3]
		for range 2 + u.random.IntN(maxActions-1) {
			u.writers = append(u.writers, pickOne(u.random, writers...))
		}
		users = append(users, u)
	}

	for step := range maxActions {
		for _, writer := range []*release{old, current} {
			for _, u := range users {
				if step < len(u.writers) && u.writers[step] == writer {
					u.history = append(u.history, writer.name+" "+r.act(u, writer.api))
				}
			}
			r.drain(writer)
		}
	}

	before := r.answers(old, users)
	after := r.answers(current, users)
	differences := map[*chooser][]string{}
	for q, oldSends := range before {
		onlyOld := !slices.Contains(q.user.writers, current)
		if oldSends != after[q] && !q.mayDiffer(before, onlyOld) {
			differences[q.user] = append(differences[q.user], fmt.Sprintf("%s %v: old %t, new %t", q.kind, q.topic, oldSends, after[q]))
		}
	}

	shortestFirst := func(a, b *chooser) int { return cmp.Or(len(a.history)-len(b.history), cmp.Compare(a.seed, b.seed)) }
	for _, u := range slices.SortedFunc(maps.Keys(differences), shortestFirst) {
		slices.Sort(differences[u])
		t.Errorf("seed %d: %s => %s", u.seed, strings.Join(u.history, "; "), strings.Join(differences[u], "; "))
	}
}

// mayDiffer reports whether this version may contradict the release's answer. onlyOld means that the release wrote every choice.
func (q question) mayDiffer(old map[question]bool, onlyOld bool) bool {
	u := q.user
	plain := q.kind == "plain job" || q.kind == "past address"
	onSubchannel := q.Channel == "EMAIL.tips"

	switch {
	case !old[q]:
		// Stopping too much is safe during an upgrade. 0.10.0 ignores an opt-in on a subchannel for plain jobs.
		return !onlyOld || (plain && q.topic == topic{"tips", "EMAIL.tips"} && u.subOptIn)
	case q.kind == "list":
		// 0.10.0 lists a subchannel as on although it stops its notices.
		return onSubchannel && !old[question{u, "notice", q.topic}]
	case !plain || old[question{u, "user's job", q.topic}]:
		return false
	}

	// 0.10.0 stops her own job too. For plain jobs, it ignores an opt-out of a subchannel and the entry of a past address, whichever
	// release wrote them.
	parent, _, _ := strings.Cut(q.Channel, ".")
	optedOut := u.subOptOut[q.Category] || u.subOptOut["*"]
	return (onSubchannel && optedOut) || u.followed[q.Channel] || u.followed[parent]
}

func pickOne[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

// address returns her address after that many moves.
func (u *chooser) address(channel string, moves int) string {
	if channel == "SMS" {
		return fmt.Sprintf("+1555%06d%d", u.seed%1e6, moves)
	}
	return fmt.Sprintf("%s-%d@example.test", u.id, moves)
}

func (u *chooser) profile(preferences string) string {
	return fmt.Sprintf(`{"id":%q,"addresses":{"EMAIL":%q,"SMS":%q},"preferences":[%s]}`,
		u.id, u.address("EMAIL", u.moves), u.address("SMS", u.moves), preferences)
}

// act does one random action, and describes it.
func (r *rolling) act(u *chooser, api *caller) string {
	action := pickOne(u.random, "patch", "patch", "patch", "patch", "import", "sign-up", "sign-up", "remove", "remove", "remove", "unsubscribe", "move")
	about := pickOne(u.random, choiceTopics...)
	enabled := u.random.IntN(5) < 2
	choice := fmt.Sprintf(`{"category":%q,"channel":%q,"enabled":%t}`, about.Category, about.Channel, enabled)
	path := "/users/" + u.id
	if len(u.history) == 0 && action != "sign-up" {
		api.do(http.MethodPut, path, u.profile("")).want(http.StatusOK)
	}

	switch action {
	case "remove":
		if removed := u.removeEntry(api); removed != "" {
			return "remove " + removed
		}
		return r.act(u, api)
	case "unsubscribe":
		channel := pickOne(u.random, "EMAIL", "EMAIL", "EMAIL.tips", "SMS")
		category := pickOne(u.random, "", `,"category":"news"`, `,"category":"tips"`)
		entry := fmt.Sprintf(`{"type":"unsubscribe","channel":%q,"address":%q%s}`, channel, u.address(channel, u.moves), category)
		api.post("/suppressions", entry).want(http.StatusOK)
		u.unsubscribed[channel] = true
		return "unsubscribe " + channel + category
	case "move":
		u.moves++
		u.followed = maps.Clone(u.unsubscribed)
		api.do(http.MethodPut, path, u.profile("")).want(http.StatusOK)
		return action
	case "patch":
		api.do(http.MethodPatch, path+"/preferences", `{"preferences":[`+choice+`]}`).want(http.StatusOK)
	case "import":
		api.do(http.MethodPut, path, u.profile(choice)).want(http.StatusOK)
	case "sign-up":
		request := fmt.Sprintf(`{"idempotencyKey":"welcome-%d","category":"welcome","to":[%q],"extra":{"SMS":{"text":"welcome"}},"newUsers":[%s]}`,
			len(u.history), u.id, u.profile(choice))
		var detail *string
		require.NoError(r.t, r.db.Pool.QueryRow(r.t.Context(), "select detail from "+r.table("notify_json($1)"), request).Scan(&detail))
		require.Nil(r.t, detail)
	}

	if about.Channel == "EMAIL.tips" {
		u.subOptOut[about.Category] = u.subOptOut[about.Category] || !enabled
		u.subOptIn = u.subOptIn || (enabled && about.Category == "tips")
	}
	return fmt.Sprint(action, " ", about, " ", enabled)
}

// removeEntry removes a random entry of her addresses from the suppression list. It returns "" if there is none.
func (u *chooser) removeEntry(api *caller) string {
	type entry struct{ ID, Category, Channel, Provider string }
	entries := map[string]string{}
	for _, channel := range []string{"EMAIL", "SMS"} {
		var list struct{ Items []entry }
		api.post("/suppressions/search", fmt.Sprintf(`{"address":%q}`, u.address(channel, u.moves))).want(http.StatusOK).into(&list)
		for _, e := range list.Items {
			entries[fmt.Sprint(topic{cmp.Or(e.Category, "*"), e.Channel}, e.Provider)] = e.ID
		}
	}
	if len(entries) == 0 {
		return ""
	}

	name := pickOne(u.random, slices.Sorted(maps.Keys(entries))...)
	response := api.delete("/suppressions/" + entries[name])
	require.Less(api.t, response.status, 300, response.body)

	// 0.10.0 also stores the opt-out of all tips on their subchannel. Removing the entry of EMAIL leaves that row.
	if name == "{tips EMAIL}preference" {
		u.subOptOut["tips"] = true
	}
	return name
}

// drain runs a release's worker until no request and no job is left.
func (r *rolling) drain(by *release) {
	worker := by.worker()
	r.awaitNoRows("notice_requests", "outcome is null")
	r.awaitNoRows("notification_queue", "true")
	worker.terminate()
	require.Zero(r.t, worker.code())

	var kept *string
	require.NoError(r.t, r.db.Pool.QueryRow(r.t.Context(), "select min(last_error) from "+r.table("notice_requests")).Scan(&kept))
	require.Nil(r.t, kept, "a sign-up was not applied")
}

// answers returns what a release lists as on, and what its worker sends.
func (r *rolling) answers(by *release, users []*chooser) map[question]bool {
	type message struct{ recipient, channel, text string }
	answers := map[question]bool{}
	asked := map[message]question{}
	text := func(kind, category string) string { return by.name + " " + kind + " " + category }

	var jobs, ids []string
	for _, u := range users {
		ids = append(ids, `"`+u.id+`"`)
		var list struct {
			Preferences []struct {
				Category, Channel string
				Enabled           bool
			}
		}
		by.api.get("/users/" + u.id + "/preferences").want(http.StatusOK).into(&list)
		for _, p := range list.Preferences {
			about := topic{p.Category, p.Channel}
			answers[question{u, "list", about}] = p.Enabled
			asked[message{u.address(p.Channel, u.moves), p.Channel, text("notice", p.Category)}] = question{u, "notice", about}
		}

		for _, category := range []string{"news", "tips", "other"} {
			for _, channel := range []string{"EMAIL", "EMAIL.tips", "SMS"} {
				ask := func(kind string, moves int, members ...string) {
					m := message{u.address(channel, moves), channel, text(kind, category)}
					asked[m] = question{u, kind, topic{category, channel}}
					members = append(members, fmt.Sprintf(`"idempotencyKey":"%s-%d"`, by.name, len(jobs)), `"channel":"`+channel+`"`,
						`"category":"`+category+`"`, `"payload":{"text":"`+m.text+`"}`)
					jobs = append(jobs, notification(m.recipient, members...))
				}
				ask("user's job", u.moves, `"user":"`+u.id+`"`)
				ask("plain job", u.moves)
				if u.moves > 0 {
					ask("past address", 0)
				}
			}
		}
	}

	for chunk := range slices.Chunk(jobs, 500) {
		for _, result := range by.api.batch(`{"notifications":[` + strings.Join(chunk, ",") + `]}`) {
			require.Nil(r.t, result.Error)
		}
	}
	for chunk := range slices.Chunk(ids, 500) {
		for category, extra := range map[string]string{"news": `"EMAIL":%[1]s,"SMS":%[1]s`, "tips": `"EMAIL.tips":%s`} {
			by.api.post("/notices", fmt.Sprintf(`{"idempotencyKey":%q,"category":%q,"to":[%s],"extra":{%s}}`, by.name+category, category,
				strings.Join(chunk, ","), fmt.Sprintf(extra, `{"subject":"Hello","text":"`+text("notice", category)+`"}`))).want(http.StatusOK)
		}
	}
	r.drain(by)

	sent := map[message]bool{}
	for _, d := range r.gateway.seen("") {
		var payload struct{ Text string }
		require.NoError(r.t, json.Unmarshal(d.Payload, &payload))
		sent[message{d.Recipient, d.Channel, payload.Text}] = true
	}
	for m, q := range asked {
		answers[q] = sent[m]
	}
	return answers
}

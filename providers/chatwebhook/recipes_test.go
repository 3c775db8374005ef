package chatwebhook

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

// documentedRecipes loads the templates from the provider's page.
func documentedRecipes(t *testing.T) *templates.Set {
	t.Helper()
	page, err := os.ReadFile("../../docs/providers/chatwebhook.md")
	require.NoError(t, err)
	found := regexp.MustCompile("(?s)```gotemplate\n(.*?)```").FindAllSubmatch(page, -1)
	require.Len(t, found, 2)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"comment/discord.tmpl": {Data: found[0][1]}, "comment/teams.tmpl": {Data: found[0][1]}, "comment/slack.tmpl": {Data: found[1][1]},
	}})
	require.NoError(t, err)
	return set
}

func TestRecipesFitAndMentionNobody(t *testing.T) {
	t.Parallel()
	const mentions = `@everyone <!channel> <@U1> <@&2> <at>Ann</at> [a](b) `
	const link = "https://tracker.example/issues/7"
	set := documentedRecipes(t)
	for _, text := range []string{mentions, strings.Repeat(mentions, 1000), mentions + strings.Repeat("😀\"\n*", 9000)} {
		for channel, hook := range map[notifyq.Channel]string{"DISCORD": discordHook, "TEAMS": teamsHook, "SLACK": slackHook} {
			payload, err := templates.Payload("comment", "", map[string]string{"author": mentions, "title": text, "url": link, "comment": text})
			require.NoError(t, err)
			d := notifyq.Delivery{Channel: channel, Payload: withHook(payload, hook)}
			require.NoError(t, set.Prepare(t.Context(), &d))
			_, body := post(t, d.Payload)
			var sent struct {
				Content, Text string
				Mentions      struct{ Parse []string } `json:"allowed_mentions"`
			}
			require.NoError(t, json.Unmarshal([]byte(body), &sent))
			require.Contains(t, body, link, channel)
			require.NotRegexp(t, `<[!@]|<at>`, body, channel)
			switch channel {
			case "DISCORD":
				require.LessOrEqual(t, len(utf16.Encode([]rune(sent.Content))), 2000)
				require.Equal(t, []string{}, sent.Mentions.Parse)
			case "TEAMS":
				require.LessOrEqual(t, len(body), 14_000)
			default:
				require.LessOrEqual(t, len([]rune(sent.Text)), 40_000)
			}
		}
	}
}

func TestDiscordsPlainTextsGetNoBackslashes(t *testing.T) {
	t.Parallel()
	const members = `"username":"V","thread_name":"V","embeds":[{"author":{"name":"V"},"description":"M","footer":{"text":"V"},"title":"M"}]`
	source := strings.NewReplacer("V", "{{.Data.v}}", "M", "{{.Data.v}}").Replace(members)
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"comment/discord.tmpl": {Data: []byte(`{{define "markup"}}markdown{{end}}{{define "json"}}{"chatwebhook":{` + source + `}}{{end}}`)},
	}})
	require.NoError(t, err)
	payload, err := templates.Payload("comment", "", map[string]string{"v": "J. Doe"})
	require.NoError(t, err)
	d := notifyq.Delivery{Channel: "DISCORD", Payload: withHook(payload, discordHook)}
	require.NoError(t, set.Prepare(t.Context(), &d))
	_, body := post(t, d.Payload)
	want := strings.NewReplacer("V", "J. Doe", "M", `J\\. Doe`).Replace(members)
	require.JSONEq(t, `{"allowed_mentions":{"parse":[]},`+want+`}`, body)
}

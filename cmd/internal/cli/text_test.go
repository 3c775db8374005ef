package cli

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// hostile has terminal escapes, bidi controls and a line break.
const hostile = "a\x1b]0;title\x07\x1b[31mb\u009b2Jc\u202ed\r\ne\u2066\u200ff"

func TestUntrustedTextIsEscaped(t *testing.T) {
	t.Parallel()
	text, err := json.Marshal(hostile)
	require.NoError(t, err)
	// JSON encoding does not protect the terminal from these.
	job := aJob(jobID, "FAILED", `"lastError":`+string(text), `"reason":`+string(text), `"providerId":`+string(text))
	job = strings.NewReplacer(`"ann@example.com"`, string(text), `"SMS"`, string(text), `"k"`, string(text)).Replace(job)
	api := explained(t, job, `{"code":"cancelled","text":`+string(text)+`,"by":`+string(text)+`,"reason":`+string(text)+`}`)
	api.then("POST /notifications/search", page(job, job))
	api.then("GET /notifications/"+jobID+"/attempts", `{"items":[{"class":"x","error":`+string(text)+`,"worker":`+string(text)+`}]}`)
	api.then("GET /status", `{"channels":[{"channel":`+string(text)+`}],"problems":[{"level":"warning","text":`+string(text)+`,"command":`+string(text)+`}]}`)
	api.then("GET /workers", `{"items":[{"name":`+string(text)+`}]}`)
	api.then("GET /webhook-endpoints", `{"items":[{"name":`+string(text)+`,"reason":`+string(text)+`,"disabledAt":"2026-01-02T03:20:00Z"}]}`)
	api.then("GET /metrics", `{"jobs":{}}`)
	api.then("GET /failures", `{"items":[{"error":`+string(text)+`,"channel":`+string(text)+`}]}`)
	api.then("GET /redrives", `{"items":[{"id":"1","reason":`+string(text)+`}]}`)
	api.then("POST /channels/x/pause", `{"status":400,"code":"x","detail":`+string(text)+`}`)
	for _, args := range []string{
		"explain " + jobID, "explain x", "show x", "list", "status", "check", "failures", "redrives", "workers", "pause x -reason y",
	} {
		for _, form := range []string{"table", "json"} {
			got := api.interactive(t, "", append(strings.Fields(args), "-o", form)...)
			all := got.out + got.err
			require.NotEmpty(t, all, args)
			require.Equal(t, -1, strings.IndexFunc(all, func(r rune) bool {
				return r != '\n' && (r < ' ' || (r >= 0x7f && r < 0xa0) || strings.ContainsRune("\u202e\u2066\u200f", r))
			}), "%s: %q", args, all)
			if form == "json" && got.code == exitDone {
				var any map[string]any
				require.NoError(t, json.Unmarshal([]byte(got.first()), &any), "%s: %s", args, got.first())
			}
		}
	}
	line, err := escapeJSON([]byte("{\"a\": " + string(text) + "}"))
	require.NoError(t, err)
	var back struct{ A string }
	require.NoError(t, json.Unmarshal([]byte(line), &back))
	require.Equal(t, hostile, back.A, "JSON keeps its meaning")
}

func TestTablesFitTheTerminal(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("é漢", 100)
	job := strings.Replace(aJob(jobID, "DEAD_LETTERED", `"lastError":"`+long+`"`), "ann@example.com", long, 1)
	api := newFake(t, map[string]string{"POST /notifications/search": page(job)})
	for line := range strings.Lines(api.interactive(t, "", "list").out) {
		require.LessOrEqual(t, displayWidth(strings.TrimSuffix(line, "\n")), 80, line)
		require.True(t, utf8.ValidString(line))
	}
	require.Contains(t, api.run(t, "list").out, long, "a file has no width")
}

func TestArgumentsAreShellQuoted(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"ann+1@example.com": "ann+1@example.com", "Ann Lee": "'Ann Lee'", "$(id)": "'$(id)'", "it's": `'it'\''s'`,
	} {
		got, ok := shellQuote(text)
		require.True(t, ok)
		require.Equal(t, want, got)
	}
	_, ok := shellQuote("a\nb")
	require.False(t, ok)
}

package baseline

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var documented = &Release{Version: "1.2.0", Files: map[string]string{
	"README.md":                  "Call `client.Schedule`, or `POST /users/{user}`. Set `PORT` and `PROVIDER_<CHANNEL>_URL`.",
	"docs/guides/cli.md":         "notifyq list -dry-run logs `job.sent` with `jobId`. A Provider has a `sendAt`.",
	"docs/contributing/guide.md": "ForContributors",
	"examples/shop/main.go":      "package main // InExample",
	"users/doc.go":               "// Package users has InOverview.\npackage users\n\n// InComment is a name.\nvar InComment int\n",
	"users/users_test.go":        "package users\n\nfunc Example() {\n\tInFunction()\n}\n\nfunc TestIt() {\n\tInTest()\n}\n",
	"internal/store/doc.go":      "// Package store has InInternal.\npackage store\n",
}}

const changelog = `# Changelog

### Upgrading from 1.2.0

- Set the port
  before you start.

### Upgrading from 1.1.0

- Reload the alert rules now.
`

func checkoutWith(changes string) fstest.MapFS {
	checkout := fstest.MapFS{
		changesFile:   {Data: []byte("# A comment\n\n" + changes)},
		changelogFile: {Data: []byte(changelog)},
	}
	for _, list := range []string{"cli", "events", "http", "settings"} {
		checkout["testdata/released/"+list+".txt"] = &fstest.MapFile{}
	}
	return checkout
}

func TestEachEntryNeedsATrueJustification(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"settings | PORT is gone | step: Set the port before you start": "",
		"examples | a.go:7: undefined: X | step: Set the port before":   "",
		"settings | PORT is gone | step: Choose another port today":     "lacks this step",
		"settings | PORT is gone | step: Reload the alert rules":        "lacks this step",
		"settings | PORT is gone | step: Set the":                       "at least 4 words",
		"settings | PORT is gone | nobody needs it":                     "expected",
		"setings | OTHER is gone | undocumented":                        "no check is named",

		"api | (*Client).Sched: removed | undocumented":     "",
		"api | ForContributors: removed | undocumented":     "",
		"api | ./users.InComment: removed | undocumented":   "",
		"api | ./users.InTest: removed | undocumented":      "",
		"api | InInternal: removed | undocumented":          "",
		"api | Hidden.Schedule: added | undocumented":       "",
		"cli | notifyq list: no longer -all | undocumented": "",
		"events | worker.sent is gone | undocumented":       "",
		"http | GET /old/{user} is gone | undocumented":     "",

		"api | (*Client).Schedule: removed | undocumented":                  "README.md of 1.2.0 shows Schedule",
		"api | Base.Schedule, method set of *Other: removed | undocumented": "shows Schedule",
		"api | Provider.Close: added | undocumented":                        "shows Provider",
		"api | InExample: changed from int to string | undocumented":        "shows InExample",
		"api | ./users.InOverview: removed | undocumented":                  "shows InOverview",
		"api | ./users.InFunction: removed | undocumented":                  "shows InFunction",
		"api | package example.test/users: removed | undocumented":          "shows users",
		"cli | notifyq list: no longer -dry-run | undocumented":             "shows -dry-run",
		"events | job.sent is gone | undocumented":                          "shows job.sent",
		"events | job.held: no longer jobId | undocumented":                 "shows jobId",
		"http | POST /users/{user} is gone | undocumented":                  "shows /users/{user}",
		"http | POST /a body.items[].sendAt: now to 8 | undocumented":       "shows sendAt",
		"http | GET /a query:sendAt is gone | undocumented":                 "shows sendAt",
		"settings | PORT: no longer default 3000 | undocumented":            "shows PORT",
		"settings | PROVIDER_<CHANNEL>_URL is gone | undocumented":          "shows PROVIDER_<CHANNEL>_URL",
		"http | POST /a body.hidden is new and required | undocumented":     "a new requirement",
		"settings | HIDDEN: now required | undocumented":                    "a new requirement",
		"examples | a.go:7: undefined: Hidden | undocumented":               "an example is a user doc",
	} {
		parts := strings.Split(line, " | ")
		err := documented.Compare(checkoutWith(line), parts[0], parts[1:2])
		if want == "" {
			assert.NoError(t, err, line)
		} else {
			assert.ErrorContains(t, err, want, line)
		}
	}
}

func TestChangesAndEntriesMustMatch(t *testing.T) {
	t.Parallel()
	checkout := checkoutWith("api | Hidden: removed | undocumented")

	require.NoError(t, documented.Compare(checkout, "http", nil))
	require.ErrorContains(t, documented.Compare(checkout, "api", nil), "match no change:\n\napi | Hidden: removed")
	require.ErrorContains(t, documented.Compare(checkout, "api", []string{"Hidden: removed", "Other: removed"}), "1.2.0:\n\napi | Other: removed\n")
	require.ErrorContains(t, documented.Compare(checkout, "http", []string{"Hidden: removed"}), "http | Hidden: removed")
}

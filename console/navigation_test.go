package console_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

// navigation returns the header's links, with a slash between its rows and the current ones in brackets.
func navigation(page string) string {
	header, _, _ := strings.Cut(page, "</header>")
	var rows []string
	for _, row := range strings.Split(header, "<nav ")[1:] {
		var names []string
		for _, link := range regexp.MustCompile(`<a href="[^"]*"( aria-current="\w+")?>([^<]*)`).FindAllStringSubmatch(row, -1) {
			if link[1] != "" {
				link[2] = "[" + link[2] + "]"
			}
			names = append(names, link[2])
		}
		rows = append(rows, strings.Join(names, " "))
	}
	return strings.Join(rows, " / ")
}

func TestNavigationMarksTheCurrentGroupAndPage(t *testing.T) {
	t.Parallel()
	b, user, _ := openWithUsers(t)
	job := "jobs/" + b.schedule(notifyq.Notification{IdempotencyKey: "k"}).ID.String()
	for path, want := range map[string]string{
		"":             "[Overview] Jobs Recipients Delivery Administration",
		"activity":     "Overview [Jobs] Recipients Delivery Administration / [Activity] Failures Groups",
		job:            "Overview [Jobs] Recipients Delivery Administration / [Activity] Failures Groups",
		"redrives/new": "Overview [Jobs] Recipients Delivery Administration / Activity [Failures] Groups",
		user:           "Overview Jobs [Recipients] Delivery Administration / [Users] Suppressions",
		"channels":     "Overview Jobs Recipients [Delivery] Administration / Deliverability [Channels] Policies",
		"webhooks":     "Overview Jobs Recipients Delivery [Administration] / Tenants [Webhooks] Audit log",
	} {
		require.Equal(t, want, navigation(b.get(path)), path)
	}
	require.Contains(t, b.get("activity"), `aria-current="page">Activity<`)
	require.Contains(t, b.get(job), `aria-current="true">Activity<`)
}

func TestNavigationLeadsOnlyToPagesThatTheViewerMaySee(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for want, o := range map[string]console.Options{
		"Activity Failures Groups; Suppressions; Deliverability Policies; Usage Webhooks Audit log":            acmeViewer(false),
		"Activity Failures Groups; Suppressions; Deliverability Channels Policies; Tenants Webhooks Audit log": {},
	} {
		b := open(t, o)
		var rows []string
		for _, group := range []string{"Jobs", "Recipients", "Delivery", "Administration"} {
			page := b.follow(b.get(""), group+"<")
			_, row, _ := strings.Cut(navigation(page), " / ")
			rows = append(rows, strings.NewReplacer("[", "", "]", "").Replace(row))
			header, _, _ := strings.Cut(page, "</header>")
			for _, link := range regexp.MustCompile(`<a href="\./([^"]*)"`).FindAllStringSubmatch(header, -1) {
				b.get(link[1])
			}
		}
		require.Equal(t, want, strings.Join(rows, "; "))
	}
}

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/binaries"
)

// launchDev starts notifyq-api -dev with its temporary database, and returns the URL that it tells the visitor to open.
func launchDev(t *testing.T, folder string) string {
	t.Helper()
	command := exec.CommandContext(context.WithoutCancel(t.Context()), folder+"/notifyq-api", "-dev")
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), "PORT=0", "WORKER_POLL_INTERVAL_MS=50"}
	output, err := command.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, command.Start())
	t.Cleanup(func() {
		_ = command.Process.Signal(syscall.SIGTERM)
		_, _ = io.Copy(io.Discard, output)
		_ = command.Wait()
	})

	start := regexp.MustCompile(`Start here: open (\S+)`)
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if match := start.FindStringSubmatch(lines.Text()); match != nil {
			return match[1]
		}
	}
	require.Fail(t, "-dev did not point to its start page")
	return ""
}

func TestStartPageShowsTheSamples(t *testing.T) {
	folder := binaries.Dir(t)
	tab := openTab(t)
	start := launchDev(t, folder)
	page := visit(t, tab, start)

	// send clicks a button, and returns its status once it has finished.
	send := func(form string) string {
		do(t, tab, chromedp.Click(form+" button"))
		page.await(fmt.Sprintf(`document.querySelector('%s button').ariaDisabled`, form), "null")
		return got(t, tab, chromedp.Text("section:has("+form+") [role=status]"))
	}
	follow := func(link string) string {
		do(t, tab, loads(chromedp.Click(link)))
		return got(t, tab, chromedp.Text("main"))
	}

	t.Run("accessible before a click", func(t *testing.T) { checkAccessible(t, tab) })
	require.Contains(t, send("#send-mention"), "was sent")
	require.Contains(t, got(t, tab, chromedp.Text("#mention")), "Ben mentioned you in Launch plan")
	require.Contains(t, got(t, tab, chromedp.Text("#curl")), start+"notices")
	page.awaitCount("1")

	require.Contains(t, send("#send-mention"), "was sent")
	page.awaitCount("2")

	require.Contains(t, send("#send-more"), "were sent")
	require.Contains(t, got(t, tab, chromedp.Text("#digest")), "You have 3 new mentions")
	require.Contains(t, got(t, tab, chromedp.Text("#bounce")), "Bounced")
	t.Run("accessible with the samples", func(t *testing.T) { checkAccessible(t, tab) })

	require.Contains(t, follow("#job a"), "sample-mention")
	do(t, tab, chromedp.Navigate(start))
	require.Contains(t, follow("#preferences a"), "Mentions")
}

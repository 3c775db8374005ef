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
	"time"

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

func TestTheBellsPageAndThePreviewShowAWorkingBell(t *testing.T) {
	folder := binaries.Dir(t)
	tab := openTab(t, "status of 404") // for the unknown user
	start := launchDev(t, folder)
	const reader = `document.getElementById('reader').textContent`

	// Nobody has sent a sample, so the page must create its user.
	page := visit(t, tab, start+"inbox?bell")
	page.await(`$('[part=bell]')?.checkVisibility()`, true)
	page.await(reader, "sample-ann")
	t.Run("the bell's page is accessible", func(t *testing.T) { checkAccessible(t, tab) })

	do(t, tab, doubleClick("#send button", 400*time.Millisecond))
	page.await(`document.querySelector('[role=status]').textContent.includes('was sent')`, true)
	page.awaitCount("1")

	do(t, tab, chromedp.Navigate(start))
	do(t, tab, loads(chromedp.Click("#bell a")))
	page.awaitCount("1")
	page.click("[part=bell]")
	page.awaitTitles("Ben mentioned you in Launch plan")

	do(t, tab, chromedp.Navigate(start+"inbox"))
	page.await(`document.querySelector('h1').textContent`, "Ben mentioned you in Launch plan")
	page.awaitCount("1")
	t.Run("the preview is accessible", func(t *testing.T) { checkAccessible(t, tab) })

	do(t, tab, chromedp.Navigate(start+"inbox?bell=u1"))
	page.await(`document.querySelector('[role=status]').textContent.includes('There is no user u1 yet')`, true)
	do(t, tab, chromedp.Click("#send button"))
	page.awaitCount("1")
	page.await(reader, "u1")
}

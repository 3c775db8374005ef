package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// takePictures writes each page as PAGE-SCHEME-WIDTH.png, or only those that are named.
func takePictures(ctx context.Context, base, folder, only string, m *incident) error {
	if err := os.MkdirAll(folder, 0o755); err != nil { //nolint:gosec // pictures for everybody
		return err
	}
	ctx, end := openBrowser(ctx)
	defer end()
	for name, s := range m.scenes() {
		for _, scheme := range []string{"light", "dark"} {
			for _, width := range []int64{1280, 390} {
				file := fmt.Sprintf("%s-%s-%d", name, scheme, width)
				if only != "" && !slices.Contains(strings.Split(only, ","), file) {
					continue
				}
				if err := chromedp.Do(ctx, inScheme(scheme), chromedp.EmulateViewport(width, 800), s.open(base)); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				picture, err := chromedp.Run(ctx, chromedp.FullScreenshot(100))
				if err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				if err := os.WriteFile(filepath.Join(folder, file+".png"), picture, 0o644); err != nil { //nolint:gosec // pictures for everybody
					return err
				}
			}
		}
	}
	return nil
}

// inScheme emulates a light or dark colour scheme.
func inScheme(scheme string) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
		return err
	})
}

// scene is a page, optionally after typing text and clicking an element.
type scene struct{ path, types, presses, comes string }

func (s *scene) open(base string) chromedp.Action[chromedp.Void] {
	steps := []chromedp.Action[chromedp.Void]{chromedp.Navigate(base + s.path)}
	if s.types != "" {
		steps = append(steps, chromedp.SendKeys(`main input`, s.types))
	}
	if s.presses != "" {
		steps = append(steps, chromedp.Click(s.presses), chromedp.WaitVisible(s.comes))
	}
	return chromedp.Steps(steps...)
}

// scenes returns every page state by name.
func (m *incident) scenes() map[string]*scene {
	unmask := scene{path: "jobs/" + m.refused.String(), presses: "details:last-of-type summary", comes: "details[open] button"}
	return map[string]*scene{
		"home": {}, "channels": {path: "channels"}, "find": {path: "find"},
		"found":       {path: "find", types: "+15550100", presses: "main button", comes: "main [role=status]"},
		"notfound":    {path: "find", types: "nobody@example.com", presses: "main button", comes: "main [role=status]"},
		"job-refused": {path: "jobs/" + m.refused.String()}, "job-given-up": {path: "jobs/" + m.deadLettered.String()}, "unmask": &unmask,
		"job-sent": {path: "jobs/" + m.sent.String()}, "job-waiting": {path: "jobs/" + m.waiting.String()},
		"failures": {path: "failures"}, "newredrive": {path: "redrives/new?status=DEAD_LETTERED&like=" + m.deadLettered.String()},
		"countedredrive": {path: "redrives/new?like=" + m.deadLettered.String(), presses: "main button", comes: "main form[action$=redrives]"},
		"redrives":       {path: "redrives"}, "redrive": {path: "redrives/" + m.redrive.String()},
		"receivers": {path: "receivers"}, "heldevents": {path: "receivers/events?of=shop"}, "givenupevents": {path: "receivers/events?of=books"},
		"enable": {path: "receivers/events?of=shop", presses: "main summary", comes: "main details[open] button"},
	}
}

// openBrowser starts the Chromium that is installed.
func openBrowser(ctx context.Context) (browser context.Context, end func()) {
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.WSURLReadTimeout(startLimit))
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox)
	}
	ctx, stop := chromedp.NewExecAllocator(ctx, options...)
	browser, closeTab := chromedp.NewContext(ctx)
	return browser, func() { closeTab(); stop() }
}

// startLimit is for machines where others work, too: a first start takes up to 17 s there.
const startLimit = 60 * time.Second

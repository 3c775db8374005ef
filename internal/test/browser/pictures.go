package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// takePictures writes each page as PAGE-SCHEME-WIDTH.png, or the first screen of those that are named.
func takePictures(ctx context.Context, base, folder, only string, m *incident) error {
	if err := os.MkdirAll(folder, 0o755); err != nil { //nolint:gosec // screenshots are public
		return err
	}

	ctx, end := openBrowser(ctx)
	defer end()

	capture := chromedp.FullScreenshot(100)
	height := int64(800)
	if only != "" {
		capture = chromedp.CaptureScreenshot()
		height = 1088
	}

	for name, s := range m.scenes() {
		open := s.open(base)
		for _, scheme := range []string{"light", "dark"} {
			for _, width := range []int64{1280, 360} {
				file := fmt.Sprintf("%s-%s-%d", name, scheme, width)
				if only != "" && !slices.Contains(strings.Split(only, ","), file) {
					continue
				}

				if err := chromedp.Do(ctx, inScheme(scheme), chromedp.EmulateViewport(width, height), open); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}

				open = chromedp.Steps() // the page stays open for its other looks
				picture, err := chromedp.Run(ctx, capture)
				if err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}

				if err := os.WriteFile(filepath.Join(folder, file+".png"), picture, 0o644); err != nil { //nolint:gosec // screenshots are public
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

// loads runs an action that leads to another page, and waits until that page has loaded. A selector is no substitute,
// because it can match the old page, or the new one before its styles apply.
func loads(action chromedp.Action[chromedp.Void]) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		_, err := chromedp.RunResponse(ctx, action)
		return err
	})
}

// scene is a page, optionally after opening a form, typing text and clicking an element.
type scene struct{ path, opens, types, presses, comes string }

func (s *scene) open(base string) chromedp.Action[chromedp.Void] {
	steps := []chromedp.Action[chromedp.Void]{chromedp.Navigate(base + s.path)}
	if s.opens != "" {
		steps = append(steps, chromedp.Click(s.opens+" summary"))
	}
	if s.types != "" {
		steps = append(steps, chromedp.SendKeys("main "+s.opens+" input", s.types))
	}
	if s.presses != "" {
		steps = append(steps, loads(chromedp.Click(s.presses)), chromedp.WaitVisible(s.comes))
	}

	return chromedp.Steps(steps...)
}

// scenes returns every page state by name.
func (m *incident) scenes() map[string]*scene {
	like := "?status=DEAD_LETTERED&like=" + m.deadLettered.String()
	return map[string]*scene{
		"home":              {},
		"home-day":          {path: "?range=24h&channel=EMAIL"},
		"home-tenant":       {path: "tenant/"},
		"activity":          {path: "activity"},
		"activity-group":    {path: "activity" + like},
		"activity-campaign": {path: "activity?status=FAILED&tenant=retail&group=spring-sale"},
		"activity-long":     {path: "activity?tenant=" + longTenant},
		"activity-pending":  {path: "activity?status=PENDING&since=2020-01-01T00:00"},
		"activity-routine":  {path: "activity?status=CANCELLED"},
		"group-routine":     {path: "groups?name=workshop&tenant=retail"},
		"job-not-needed":    {path: "jobs/" + m.unusedFallback.String()},
		"activity-empty":    {path: "activity?channel=FAX"},
		"activity-invalid":  {path: "activity?channel=1"},
		"cancel":            {path: "activity/cancel?status=PENDING&channel=LETTER"},
		"erase":             {path: "erase"},
		"erase-preview": {
			path:    "jobs/" + m.scheduled.String(),
			presses: "#actions > form button",
			comes:   "button.danger",
		},
		"find":              {path: "find"},
		"found":             {path: "find", types: "+15550100", presses: "main button", comes: "main [role=status]"},
		"users":             {path: "users"},
		"user":              {path: "find", types: "gone.ann@example.org", presses: "main button", comes: "#notices"},
		"not-found":         {path: "find", types: "nobody@example.com", presses: "main button", comes: "main [role=status]"},
		"job-failed":        {path: "jobs/" + m.refused.String(), opens: "#reveal"},
		"job-dead-lettered": {path: "jobs/" + m.deadLettered.String()},
		"job-revealed": {
			path:    "jobs/" + m.sent.String(),
			opens:   "#reveal",
			types:   "ticket 4711",
			presses: "#reveal button",
			comes:   "#payload",
		},
		"job-paused":        {path: "jobs/" + m.waiting.String()},
		"job-scheduled":     {path: "jobs/" + m.scheduled.String()},
		"job-erased":        {path: "jobs/" + m.erased.String()},
		"job-bounced":       {path: "jobs/" + m.bounced.String()},
		"job-delivered":     {path: "jobs/" + m.delivered.String()},
		"job-warning":       {path: "jobs/" + m.sent.String()},
		"activity-hostile":  {path: "activity?tenant=" + url.QueryEscape(hostileTenant)},
		"audit":             {path: "audit"},
		"audit-empty":       {path: "audit?actor=nobody"},
		"audit-tenant":      {path: "tenant/audit"},
		"tenant-unknown":    {path: "tenants?name=Retail"},
		"job-sensitive":     {path: "jobs/" + m.sensitive.String()},
		"job-digest-item":   {path: "jobs/" + m.digestItem.String()},
		"groups":            {path: "groups"},
		"group-all-tenants": {path: "groups?name=spring-sale&all=true"},
		"group-not-found":   {path: "groups?name=unknown"},
		"group":             {path: "groups?name=spring-sale&tenant=retail"},
		"group-paused":      {path: "tenant/groups?name=pickup-17", opens: "#actions details:last-child"},
		"suppressions":      {path: "suppressions", opens: "#suppressions tr:last-child"},
		"suppress":          {path: "suppressions/new"},
		"policies":          {path: "policies"},
		"webhooks":          {path: "webhooks", opens: ".actions details"},
		"webhook-failing":   {path: "webhooks/crm?tenant=retail"},
		"webhook-disabled":  {path: "tenant/webhooks/legacy"},
		"webhook-delivery": {
			path:    "webhooks/crm?tenant=retail",
			presses: "#deliveries tr:first-child th a",
			comes:   "#attempts",
		},
		"webhook-secret": {
			path:    "webhooks/erp?tenant=wholesale",
			opens:   ".actions details:nth-of-type(5)",
			presses: "details[open] button",
			comes:   "main pre",
		},
		"tenant-paused":     {path: "tenants?name=outlet"},
		"tenant-at-quota":   {path: "tenants?name=" + longTenant},
		"tenant-usage":      {path: "tenant/tenants"},
		"job-tenant-paused": {path: "jobs/" + m.ofPausedTenant.String()},
		"tenants":           {path: "tenants"},
		"tenant":            {path: "tenants?name=retail"},
		"channels":          {path: "channels", opens: "#channels"},
		"deliverability":    {path: "deliverability?by=group"},
		"failures":          {path: "failures"},
		"redrive-new":       {path: "redrives/new" + like},
		"redrive-preview":   {path: "activity" + like, presses: "#jobs button", comes: "main form[action$=redrives]"},
		"redrives":          {path: "redrives"},
		"redrive":           {path: "redrives/" + m.redrive.String()},
		"endpoints":         {path: "receivers"},
		"endpoint-disabled": {path: "receivers/events?of=shop", opens: "#endpoint"},
		"failing-topic":     {path: "receivers/topic?name=order.paid"},
		"blocked-keys":      {path: "receivers/blocked"},
		"parked-events":     {path: "receivers/events?of=books"},
		"error":             {path: "jobs/invalid"},
	}
}

// disabledFeatures cost CPU time and add nothing that a test looks at. Chromium ignores names that it does not know.
const disabledFeatures = "Translate,BlinkGenPropertyTrees," + // chromedp's defaults
	"InitialWebUI,WebUIReloadButton,WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,PreloadTopChromeWebUI," + // each window's toolbar
	"SpareRendererForSitePerProcess,OptimizationHints,AutofillServerCommunication"

// openBrowser starts the Chromium that is installed.
func openBrowser(ctx context.Context, extra ...chromedp.ExecAllocatorOption) (browser context.Context, end func()) {
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.WSURLReadTimeout(startLimit),
		chromedp.Flag("disable-features", disabledFeatures),
		chromedp.Flag("disable-gpu", true),
		chromedp.Flag("disable-software-rasterizer", true),     // an emulated GPU
		chromedp.Flag("kiosk", true),                           // no toolbar to draw
		chromedp.Flag("js-flags", "--no-turbofan --no-maglev"), // pages close before optimized code pays off
	)

	options = append(options, extra...)
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox)
	}

	ctx, stop := chromedp.NewExecAllocator(ctx, options...)
	browser, closeTab := chromedp.NewContext(ctx)
	return browser, func() {
		closeTab()
		stop()
	}
}

// startLimit allows for busy machines, where a cold start takes up to 17 s.
const startLimit = 60 * time.Second

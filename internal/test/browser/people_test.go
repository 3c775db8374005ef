package main

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// This file has what people do with a form, besides filling it in.

// reload also submits a form again, if the page was its response.
func reload() chromedp.Action[chromedp.Void] { return loads(chromedp.Reload()) }

func back() chromedp.Action[chromedp.Void] { return chromedp.NavigateBack() }

// doubleClick clicks an element, and after the gap clicks whatever is at the same place by then. It waits for no page.
func doubleClick(selector string, gap time.Duration) chromedp.Action[chromedp.Void] {
	centre := fmt.Sprintf(`{
		const element = document.querySelector(%q)
		element.scrollIntoView({ block: 'nearest' })
		const box = element.getBoundingClientRect();
		[box.x + box.width / 2, box.y + box.height / 2]
	}`, selector)

	return chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		at, err := chromedp.Run(ctx, chromedp.Evaluate[[2]float64](centre))
		if err != nil {
			return err
		}

		return chromedp.Do(ctx,
			chromedp.MouseClickXY(at[0], at[1]),
			chromedp.Sleep(gap),
			chromedp.MouseClickXY(at[0], at[1], chromedp.ClickCount(2)),
		)
	})
}

// secondTab opens a URL in another tab, which has the same cookies.
func secondTab(t *testing.T, tab context.Context, url string) context.Context { //nolint:revive // t comes first in test helpers
	t.Helper()
	second, closeTab := chromedp.NewContext(tab)
	t.Cleanup(closeTab)
	do(t, second, chromedp.EmulateViewport(1280, 800), chromedp.Navigate(url))
	return second
}

package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// This file sends the bell real mouse, touch and key events. The tests choose their timestamps, so a slow machine cannot turn a
// double click into two clicks, and a fast one need not wait between two.

var pauses atomic.Int64

// afterAPause returns a time that is at least two seconds after all earlier events. It is an hour ahead, so that it also follows
// the page's own changes, however late they are.
func afterAPause() time.Time {
	return time.Now().Add(time.Hour + time.Duration(pauses.Add(2))*time.Second)
}

func timestamp(at time.Time) input.TimeSinceEpoch {
	return input.TimeSinceEpoch(float64(at.UnixMicro()) / 1e6)
}

func dispatch[P any](p inboxTab, command cdp.Command[P, cdp.Empty], events ...P) {
	p.t.Helper()
	for _, event := range events {
		do(p.t, p.ctx, chromedp.Func(func(ctx context.Context, target *chromedp.Target) error {
			_, err := cdp.Call(ctx, target, command, event)
			return err
		}))
	}
}

type point struct{ X, Y float64 }

// centre scrolls to an element, and returns its middle.
func (p inboxTab) centre(selector string) point {
	p.t.Helper()
	p.await(fmt.Sprintf(`$(%q).checkVisibility()`, selector), true)
	return got(p.t, p.ctx, chromedp.Evaluate[point](fmt.Sprintf(`new Promise(requestAnimationFrame).then(() => {%s
		$(%q).scrollIntoView({block: 'nearest'}); const r = $(%[2]q).getBoundingClientRect(); return {X: r.x + r.width/2, Y: r.y + r.height/2}})`,
		inboxScope, selector), chromedp.EvalAwaitPromise))
}

// click uses the mouse, so it fails on an element that is covered.
func (p inboxTab) click(selector string) {
	p.t.Helper()
	p.clickAt(p.centre(selector), afterAPause())
}

func (p inboxTab) clickAt(where point, at time.Time) {
	p.t.Helper()
	down := input.DispatchMouseEventParams{
		Type:       input.DispatchMouseEventTypeMousePressed,
		X:          where.X,
		Y:          where.Y,
		Button:     "left",
		ClickCount: 1,
		Timestamp:  timestamp(at),
	}
	up := down
	up.Type = input.DispatchMouseEventTypeMouseReleased
	dispatch(p, input.DispatchMouseEvent, down, up)
}

// tapAt returns after the tap's click, which the browser sends later than the touch.
func (p inboxTab) tapAt(where point, at time.Time) {
	p.t.Helper()
	p.run(`window.tapped = new Promise(done => addEventListener('click', done, {capture: true, once: true}))`)
	down := input.DispatchTouchEventParams{
		Type:        input.DispatchTouchEventTypeTouchStart,
		TouchPoints: []*input.TouchPoint{{X: where.X, Y: where.Y}},
		Timestamp:   timestamp(at),
	}
	up := input.DispatchTouchEventParams{
		Type:        input.DispatchTouchEventTypeTouchEnd,
		TouchPoints: []*input.TouchPoint{},
		Timestamp:   timestamp(at),
	}
	dispatch(p, input.DispatchTouchEvent, down, up)
	p.run(`await tapped`)
}

// press presses each key after a pause.
func (p inboxTab) press(keys ...string) {
	p.t.Helper()
	for _, key := range keys {
		at := afterAPause()
		p.keyDown(key, at, false)
		p.keyUp(key, at)
	}
}

func keyEvent(kind input.DispatchKeyEventType, key string, at time.Time) input.DispatchKeyEventParams {
	k := kb.Keys[[]rune(key)[0]]
	return input.DispatchKeyEventParams{
		Type:                  kind,
		Key:                   k.Key,
		Code:                  k.Code,
		Text:                  k.Text,
		WindowsVirtualKeyCode: k.Windows,
		Timestamp:             timestamp(at),
	}
}

func (p inboxTab) keyDown(key string, at time.Time, held bool) {
	p.t.Helper()
	event := keyEvent(input.DispatchKeyEventTypeKeyDown, key, at)
	event.AutoRepeat = &held
	dispatch(p, input.DispatchKeyEvent, event)
}

func (p inboxTab) keyUp(key string, at time.Time) {
	p.t.Helper()
	dispatch(p, input.DispatchKeyEvent, keyEvent(input.DispatchKeyEventTypeKeyUp, key, at))
}

func (p inboxTab) shiftTab() {
	p.t.Helper()
	const shift = 8
	event := keyEvent(input.DispatchKeyEventTypeKeyDown, kb.Tab, afterAPause())
	event.Modifiers = shift
	dispatch(p, input.DispatchKeyEvent, event)
}

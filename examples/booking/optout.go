package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// bounce records the report itself. In production, the handler of package reports receives it from the vendor.
func (t *tour) bounce(ctx context.Context) error {
	t.out.Print("An address bounces: the next newsletter skips it")
	reader := customer{email: "gone@example.com"}
	if err := t.sendIssue(ctx, "news-13", reader); err != nil {
		return err
	}

	_, err := t.queue.RecordReports(ctx, []notifyq.Report{{
		Provider: "tour",
		Kind:     notifyq.ReportBounced,
		JobID:    t.last.Key,
		Code:     "5.1.1",
	}})
	if err != nil {
		return err
	}

	return t.sendIssue(ctx, "news-14", reader)
}

// unsubscribe sends the request of a mail client's unsubscribe button.
func (t *tour) unsubscribe(ctx context.Context) error {
	t.out.Print("A reader unsubscribes with one click")
	if err := t.sendIssue(ctx, "news-15", guest); err != nil {
		return err
	}

	body := strings.NewReader("List-Unsubscribe=One-Click")
	click := httptest.NewRequestWithContext(ctx, http.MethodPost, t.last.UnsubscribeURL, body)
	t.site.ServeHTTP(httptest.NewRecorder(), click)
	return t.sendIssue(ctx, "news-16", guest)
}

// sendIssue delivers a newsletter to one reader, or prints why it was not sent.
func (t *tour) sendIssue(ctx context.Context, issue string, reader customer) error {
	payload := []byte(`{"subject":"News","text":"Unsubscribe: {{unsubscribe_url}}"}`)
	sent, err := t.sendNewsletter(ctx, issue, payload, []customer{reader})
	if err != nil {
		return err
	}

	if err := t.after(ctx, time.Second); err != nil {
		return err
	}

	job, err := t.queue.Get(ctx, sent[0].ID)
	if err != nil {
		return err
	}

	if job.Status == notifyq.StatusCancelled {
		t.out.Printf("  %s cancelled: %s", issue, job.Reason)
	}
	return nil
}

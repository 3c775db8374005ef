package main

import (
	"testing"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

func TestSMTPContendersDeliverEveryMail(t *testing.T) {
	t.Parallel()
	db, err := devdb.Start(t.Context(), devdb.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Stop() }()
	campaign := task{DSN: db.URL(), Jobs: 20, Secure: true, Concurrency: smtpConnections, Untuned: true}
	if _, err := smtpPlain(t.Context(), campaign); err != nil {
		t.Fatal(err)
	}
	if got, err := smtpNotifyq(t.Context(), campaign); err != nil || got["connections"] > smtpConnections {
		t.Fatal(got, err)
	}
}

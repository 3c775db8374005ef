package users_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing/fstest"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// Store a user, and notify her by SMS and in her inbox.
func Example() {
	ctx := context.Background()
	pool, cleanup := exampledb.Empty(ctx) // stands for pgxpool.New
	defer cleanup()

	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		panic(err)
	}

	set, err := templates.New(templates.Config{FS: fstest.MapFS{ // or os.DirFS("templates")
		"mention/sms.tmpl":   {Data: []byte(`{{define "text"}}{{.Data.author}} mentioned you.{{end}}`)},
		"mention/inbox.tmpl": {Data: []byte(`{{define "title"}}New mention by {{.Data.author}}{{end}}`)},
	}})
	if err != nil {
		panic(err)
	}

	sms := &notifyqtest.Provider{}
	app, err := users.Open(ctx, pool, users.Setup{
		Config: users.Config{Templates: set},
		Worker: notifyq.WorkerConfig{
			Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelSMS: {Provider: sms}},
		},
		Categories: map[string]users.Declaration{
			"mention": {
				Via:    []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelSMS}},
				Policy: &notifyq.Policy{},
			},
		},
	})
	if err != nil {
		panic(err)
	}

	people := app.Users

	err = people.Put(ctx, users.User{ID: "ann", Addresses: map[notifyq.Channel]string{notifyq.ChannelSMS: "+15550100"}})
	if err != nil {
		panic(err)
	}

	result, err := people.Notify(ctx, users.Notice{
		Key:      "comment-981",
		Category: "mention",
		To:       []string{"ann", "nobody"},
		Data:     json.RawMessage(`{"author":"Ben"}`),
	})
	if err != nil {
		panic(err)
	}

	fmt.Println("unreached:", result.Unreached)

	// In production, call app.Run instead.
	if err := notifyqtest.RunDue(ctx, pool, app.WorkerConfig()); err != nil {
		panic(err)
	}

	for _, d := range sms.Deliveries() {
		fmt.Printf("to %s: %s\n", d.Recipient, d.Payload)
	}

	inbox, err := people.Inbox(ctx, "ann", users.InboxParams{})
	if err != nil {
		panic(err)
	}

	fmt.Printf("%d unread: %s\n", inbox.Unread, inbox.Items[0].Title)
	// Output:
	// unreached: [nobody]
	// to +15550100: {"text":"Ben mentioned you."}
	// 1 unread: New mention by Ben
}

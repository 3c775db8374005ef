// Command usersprogram is the program from docs/guides/users.md.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()

	if _, err := migrate.Up(ctx, pool, migrate.Options{}); err != nil {
		return err
	}

	app, err := openApp(ctx, pool)
	if err != nil {
		return err
	}

	err = app.Users.Put(ctx, users.User{
		ID:        "u42",
		Name:      "Ann",
		Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: "ann@example.com"},
	})
	if err != nil {
		return err
	}

	_, err = app.Users.Notify(ctx, users.Notice{
		Key:      "comment-981",
		Category: "mention",
		To:       []string{"u42"},
		Data:     []byte(`{"author":"Ben"}`),
	})
	if err != nil {
		return err
	}

	inbox, err := app.Users.Inbox(ctx, "u42", users.InboxParams{})
	if err != nil {
		return err
	}
	for _, item := range inbox.Items {
		log.Println("In Ann's inbox:", item.Title)
	}

	return app.Run(ctx) // sends the email, and runs until Ctrl-C
}

func openApp(ctx context.Context, pool *pgxpool.Pool) (*users.App, error) {
	set, err := templates.New(templates.Config{FS: os.DirFS("templates")})
	if err != nil {
		return nil, err
	}

	cfg, err := smtp.ParseURL(os.Getenv("SMTP_URL")) // such as smtp://localhost:1025
	if err != nil {
		return nil, err
	}

	cfg.From = "tracker@example.com"
	email, err := smtp.New(cfg)
	if err != nil {
		return nil, err
	}

	return users.Open(ctx, pool, users.Setup{
		Config: users.Config{Templates: set},
		Worker: notifyq.WorkerConfig{
			Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: email}},
		},
		Categories: map[string]users.Declaration{
			"mention": {
				Via:    []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail}},
				Policy: &notifyq.Policy{},
			},
		},
	})
}

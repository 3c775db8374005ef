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
	pool := must(pgxpool.New(ctx, os.Getenv("DATABASE_URL")))
	defer pool.Close()
	must(migrate.Up(ctx, pool, migrate.Options{}))
	mail := must(smtp.ParseURL(os.Getenv("SMTP_URL"))) // such as smtp://localhost:1025
	mail.From = "tracker@example.com"

	app := must(users.Open(ctx, pool, users.Setup{
		Config: users.Config{Templates: must(templates.New(templates.Config{FS: os.DirFS("templates")}))},
		Worker: notifyq.WorkerConfig{Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: must(smtp.New(mail))},
		}},
		Categories: map[string]users.Declaration{
			"mention": {Via: []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail}}, Policy: &notifyq.Policy{}},
		},
	}))

	check(app.Users.Put(ctx, users.User{
		ID: "u42", Name: "Ann", Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: "ann@example.com"},
	}))
	must(app.Users.Notify(ctx, users.Notice{
		Key: "comment-981", Category: "mention", To: []string{"u42"}, Data: []byte(`{"author":"Ben"}`),
	}))
	for _, item := range must(app.Users.Inbox(ctx, "u42", users.InboxParams{})).Items {
		log.Println("In Ann's inbox:", item.Title)
	}
	check(app.Run(ctx)) // sends the email, and runs until Ctrl-C
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

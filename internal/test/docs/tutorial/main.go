// Command tutorial is the program from docs/tutorial.md.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/recipients"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

//go:embed templates
var files embed.FS

const page = `<!doctype html>
<meta name="viewport" content="width=device-width, initial-scale=1">
<body style="font-family:system-ui,sans-serif">
<script type="module" src="/me/inbox.js"></script>
<notifyq-inbox token-url="/inbox-token"></notifyq-inbox>
<form method="post" action="/comments"><button>Mention Ann</button></form>`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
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

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", cmp.Or(os.Getenv("ADDR"), "127.0.0.1:8080"))
	if err != nil {
		return err
	}

	url := cmp.Or(os.Getenv("PUBLIC_URL"), "http://"+listener.Addr().String())
	app, err := open(ctx, pool, notifyq.DefaultSchema, url, notifyq.ProviderFunc(saveMail))
	if err != nil {
		return err
	}

	server := &http.Server{Handler: routes(pool, app)}
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()

	fmt.Println("Listening on", listener.Addr())
	err = app.Run(ctx) // sends email until Ctrl-C or SIGTERM

	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	return errors.Join(err, server.Shutdown(grace))
}

func open(ctx context.Context, pool *pgxpool.Pool, schema, url string, email notifyq.Provider) (*users.App, error) {
	dir, err := fs.Sub(files, "templates") // the layout must be at the top
	if err != nil {
		return nil, err
	}

	set, err := templates.New(templates.Config{FS: dir})
	if err != nil {
		return nil, err
	}

	app, err := users.Open(ctx, pool, users.Setup{
		Config: users.Config{Templates: set, URL: url}, // where unsubscribe links lead
		Client: notifyq.ClientConfig{
			Schema:     schema,
			Recipients: map[notifyq.Channel]func(string) (string, error){notifyq.ChannelEmail: recipients.Email}, // refuses a malformed address
		},
		Worker: notifyq.WorkerConfig{
			Providers:      map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: email}},
			Retention:      90 * 24 * time.Hour,
			EventRetention: 7 * 24 * time.Hour,
		},
		Categories: map[string]users.Declaration{"mention": {
			Title:  "Mentions",
			Via:    []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail}},
			Policy: &notifyq.Policy{Unsubscribe: true},
		}},
	})
	if err != nil {
		return nil, err
	}

	return app, app.Users.Put(ctx, users.User{ // normally when she signs up
		ID:        "u42",
		Name:      "Ann",
		Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: "ann@example.com"},
	})
}

func mentionAnn(ctx context.Context, pool *pgxpool.Pool, app *users.App, commentID string) error {
	data, err := json.Marshal(map[string]string{
		"author":  "Ben",
		"title":   "Launch plan",
		"comment": "Ready?",
		"url":     "https://example.com/plan",
	})
	if err != nil {
		return err
	}

	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		// Save your comment in tx. Ann is notified only if it commits.
		_, err := app.Users.In(tx).Notify(ctx, users.Notice{
			Key:      "comment-" + commentID,
			Category: "mention",
			To:       []string{"u42"},
			Data:     data,
		})
		return err
	})
}

func routes(pool *pgxpool.Pool, app *users.App) *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, page) })

	mux.HandleFunc("POST /comments", func(w http.ResponseWriter, r *http.Request) {
		if err := mentionAnn(r.Context(), pool, app, rand.Text()); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		http.Redirect(w, r, "/", http.StatusSeeOther)
	})

	mux.HandleFunc("POST /inbox-token", func(w http.ResponseWriter, r *http.Request) {
		token, err := app.Users.Token(r.Context(), "u42", time.Hour) // use the signed-in user's ID
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, _ = fmt.Fprint(w, token)
	})

	app.Mount(mux) // after your own routes; adds /me/ and /unsubscribe/
	return mux
}

func saveMail(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	mail, err := message.ParseEmail(d.Payload)
	if err != nil {
		return notifyq.Receipt{}, notifyq.Permanent(err)
	}
	return notifyq.Receipt{}, os.WriteFile("mail.html", []byte(mail.HTML), 0o600)
}

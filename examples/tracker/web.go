package main

import (
	"errors"
	"html/template"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

var page = template.Must(template.ParseFS(files, "web/page.html"))

func (t *tracker) routes() http.Handler {
	app := http.NewServeMux()
	app.Handle("GET /{$}", handler(t.home))
	app.Handle("GET /web/", http.FileServerFS(files))
	app.Handle("GET /preferences", handler(t.openPreferences))
	app.Handle("POST /token", handler(t.bellToken))
	app.Handle("POST /issues", form("issue", func(r *http.Request) error { return t.openIssue(r.Context(), r.PostFormValue("title")) }, "title"))
	app.Handle("POST /issues/{id}/comments", form("comment", func(r *http.Request) error {
		id, _ := strconv.Atoi(r.PathValue("id")) // no issue has the ID 0
		return t.addComment(r.Context(), comment{Issue: id, Text: r.PostFormValue("text")})
	}, "text"))
	app.Handle("POST /account", form("account", func(r *http.Request) error {
		a := sample(1)
		a.Email = r.PostFormValue("email")
		a.Zone = r.PostFormValue("zone")
		return t.saveAccount(r.Context(), a)
	}, "email", "zone"))
	app.Handle("POST /account/invoice", form("invoice", func(r *http.Request) error {
		return t.sendInvoice(r.Context(), signedIn, invoice{
			Number: time.Now().Format("20060102-150405"),
			Seats:  50,
			Total:  400,
		})
	}))
	app.Handle("POST /account/delete", form("delete", func(r *http.Request) error { return t.deleteAccount(r.Context(), signedIn) }))

	mux := http.NewServeMux()
	mux.Handle("/", http.NewCrossOriginProtection().Handler(app))
	t.app.Mount(mux) // its routes have their own credentials, and mail clients post to them
	return mux
}

func (t *tracker) home(w http.ResponseWriter, r *http.Request) (err error) {
	type listed struct {
		ID       int
		Title    string
		Comments []string
	}

	view := struct {
		Done    string
		Account account // zero once it is deleted
		Issues  []listed
	}{Done: r.FormValue("done")}

	rows, _ := t.pool.Query(r.Context(), `select * from accounts where id = $1`, signedIn)
	view.Account, err = pgx.CollectOneRow(rows, pgx.RowToStructByPos[account])
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return err
	}

	rows, _ = t.pool.Query(r.Context(), `
		select id, title, array(select text from comments c where c.issue = i.id order by c.id) from issues i order by id desc limit 100`)
	view.Issues, err = pgx.CollectRows(rows, pgx.RowToStructByPos[listed])
	if err != nil {
		return err
	}

	return page.Execute(w, view)
}

// form checks the named fields, runs an action, and returns to the page.
func form(name string, action func(*http.Request) error, fields ...string) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		for _, field := range fields {
			text := r.PostFormValue(field)
			if text == "" || utf8.RuneCountInString(text) > 200 || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
				return &notifyq.InvalidError{Field: field, Rule: "must be one line of 1 to 200 characters"}
			}
		}

		err := action(r)
		if err == nil {
			http.Redirect(w, r, "/?done="+name, http.StatusSeeOther)
		}
		return err
	}
}

type handler func(http.ResponseWriter, *http.Request) error

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch err := h(w, r); {
	case errors.Is(err, notifyq.ErrInvalid):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, notifyq.ErrNotFound), errors.Is(err, pgx.ErrNoRows):
		http.NotFound(w, r)
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

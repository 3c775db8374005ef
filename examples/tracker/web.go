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
	app.Handle("POST /issues", form("issue", t.postIssue, "title"))
	app.Handle("POST /issues/{id}/comments", form("comment", t.postComment, "text"))
	app.Handle("POST /account", form("account", t.postAccount, "email", "zone"))
	app.Handle("POST /account/invoice", form("invoice", t.postInvoice))
	app.Handle("POST /account/delete", form("delete", t.postDelete))

	mux := http.NewServeMux()
	mux.Handle("/", http.NewCrossOriginProtection().Handler(app))
	t.app.Mount(mux) // its routes have their own credentials, and mail clients post to them
	return mux
}

type homeView struct {
	Done    string
	Account account // zero once it is deleted
	Issues  []issueView
}

type issueView struct {
	ID       int
	Title    string
	Comments []string
}

func (t *tracker) home(w http.ResponseWriter, r *http.Request) error {
	// pgx also reports the error of Query when the rows are collected.
	rows, _ := t.pool.Query(r.Context(), `select * from accounts where id = $1`, signedIn)
	user, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[account])
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return err
	}

	rows, _ = t.pool.Query(r.Context(), `
		select id, title, array(select text from comments c where c.issue = i.id order by c.id) from issues i order by id desc limit 100`)
	issues, err := pgx.CollectRows(rows, pgx.RowToStructByPos[issueView])
	if err != nil {
		return err
	}

	return page.Execute(w, homeView{Done: r.FormValue("done"), Account: user, Issues: issues})
}

func (t *tracker) postIssue(r *http.Request) error {
	return t.openIssue(r.Context(), r.PostFormValue("title"))
}

func (t *tracker) postComment(r *http.Request) error {
	id, _ := strconv.Atoi(r.PathValue("id")) // no issue has the ID 0
	return t.addComment(r.Context(), comment{Issue: id, Text: r.PostFormValue("text")})
}

func (t *tracker) postAccount(r *http.Request) error {
	a := sample(1)
	a.Email = r.PostFormValue("email")
	a.Zone = r.PostFormValue("zone")
	return t.saveAccount(r.Context(), a)
}

func (t *tracker) postInvoice(r *http.Request) error {
	return t.sendInvoice(r.Context(), signedIn, invoice{
		Number: time.Now().Format("20060102-150405"),
		Seats:  50,
		Total:  400,
	})
}

func (t *tracker) postDelete(r *http.Request) error {
	return t.deleteAccount(r.Context(), signedIn)
}

// form checks the named fields, runs an action, and returns to the page.
func form(name string, action func(*http.Request) error, fields ...string) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		for _, field := range fields {
			if !isShortLine(r.PostFormValue(field)) {
				return &notifyq.InvalidError{Field: field, Rule: "must be one line of 1 to 200 characters"}
			}
		}

		if err := action(r); err != nil {
			return err
		}

		http.Redirect(w, r, "/?done="+name, http.StatusSeeOther)
		return nil
	}
}

func isShortLine(text string) bool {
	if text == "" || utf8.RuneCountInString(text) > 200 {
		return false
	}
	return utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
}

type handler func(http.ResponseWriter, *http.Request) error

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := h(w, r)
	switch {
	case errors.Is(err, notifyq.ErrInvalid):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, notifyq.ErrNotFound), errors.Is(err, pgx.ErrNoRows):
		http.NotFound(w, r)
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

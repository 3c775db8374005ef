package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/reports"
)

// This stands for your own table. Encrypt the password and the token as you do other secrets.
const createAccountsSQL = `
	create table if not exists smtp_accounts (
		tenant        text primary key,
		host          text not null,
		port          int  not null,
		username      text not null,
		password      text not null,
		sender        text not null,
		reports_token text not null
	)`

// account has separate fields, because a URL's options could turn off TLS.
type account struct {
	host         string
	port         int
	username     string
	password     string
	from         string
	reportsToken string
	testTo       string // receives the test mail in place of from, which may have no mailbox; it is not stored
}

// findAccount returns pgx.ErrNoRows if the tenant has none.
func (s *service) findAccount(ctx context.Context, tenant string) (a account, err error) {
	const query = `select host, port, username, password, sender, reports_token from smtp_accounts where tenant = $1`
	err = s.pool.QueryRow(ctx, query, tenant).Scan(&a.host, &a.port, &a.username, &a.password, &a.from, &a.reportsToken)
	return a, err
}

func (s *service) lookUp(ctx context.Context, tenant string) (notifyq.Provider, error) {
	a, err := s.findAccount(ctx, tenant)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil // use the shared provider
	}
	if err != nil {
		return nil, err // the tenant's jobs wait
	}
	return s.newProvider(a)
}

func (s *service) newProvider(a account) (notifyq.Provider, error) {
	if !slices.Contains(s.ports, a.port) {
		return nil, &notifyq.InvalidError{Field: "port", Rule: fmt.Sprintf("must be one of %v", s.ports)}
	}

	cfg := smtp.Config{
		Host:           a.host,
		Port:           a.port,
		Username:       a.username,
		Password:       a.password,
		From:           a.from,
		Guard:          &s.guard,
		CommandTimeout: 30 * time.Second, // a silent server would otherwise keep a slot for five minutes
	}
	if a.port == smtp.DefaultPortImplicit {
		cfg.TLS = smtp.TLSImplicit
	}
	return smtp.New(cfg)
}

var errTestFailed = errors.New("the test mail failed")

// testAccount sends one mail without the queue. A queued mail could still take the shared provider,
// and workers that retry a wrong password can lock the customer's account.
func (s *service) testAccount(ctx context.Context, tenant string, a account) error {
	provider, err := s.newProvider(a)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()

	_, err = provider.Deliver(ctx, notifyq.Delivery{
		Key:       uuid.New(),
		Tenant:    tenant,
		Channel:   notifyq.ChannelEmail,
		Recipient: cmp.Or(a.testTo, a.from),
		Payload:   []byte(`{"subject":"Test mail","text":"Your mail server works."}`),
	})
	if err != nil {
		return fmt.Errorf("%w: %w", errTestFailed, err)
	}
	return nil
}

// saveAccount tests and stores an account, and returns the token for its reports. An empty password keeps the stored one.
func (s *service) saveAccount(ctx context.Context, tenant string, a account) (token string, err error) {
	if a.password == "" {
		old, err := s.findAccount(ctx, tenant)
		if err != nil && !errors.Is(err, pgx.ErrNoRows) {
			return "", err
		}

		// A user who can edit the settings could otherwise send the stored password to their own server.
		if old.host != a.host || old.port != a.port {
			return "", &notifyq.InvalidError{Field: "password", Rule: "is required for a new host or port"}
		}
		a.password = old.password
	}

	if err := s.testAccount(ctx, tenant, a); err != nil {
		return "", err
	}

	const upsert = `
		insert into smtp_accounts values ($1, $2, $3, $4, $5, $6, $7)
		on conflict (tenant) do update set host = $2, port = $3, username = $4, password = $5, sender = $6
		returning reports_token`
	err = s.pool.QueryRow(ctx, upsert, tenant, a.host, a.port, a.username, a.password, a.from, rand.Text()).Scan(&token)
	return token, err
}

func (s *service) serveSettings(w http.ResponseWriter, r *http.Request) {
	field := func(name string) string { return strings.TrimSpace(r.FormValue(name)) }

	port, _ := strconv.Atoi(field("port")) // saveAccount refuses 0
	token, err := s.saveAccount(r.Context(), r.PathValue("tenant"), account{
		host:     field("host"),
		port:     port,
		username: field("username"),
		password: r.FormValue("password"), // its spaces may be meant
		from:     field("from"),
		testTo:   field("to"),
	})
	if err != nil {
		fail(w, err)
		return
	}

	fmt.Fprint(w, token)
}

// serveReports takes a customer's bounce mail at /reports/TENANT/smtp, and its own reports at /reports/TENANT/generic.
func (s *service) serveReports(w http.ResponseWriter, r *http.Request) {
	tenant := r.PathValue("tenant")
	a, err := s.findAccount(r.Context(), tenant)
	if err != nil {
		fail(w, err)
		return
	}

	handler, err := reports.New(reports.Config{
		Client:        onlyReports{s.client.ForTenant(tenant)},
		SMTPTokens:    []string{a.reportsToken},
		GenericTokens: []string{a.reportsToken},
	})
	if err != nil {
		fail(w, err)
		return
	}

	handler.ServeHTTP(w, r)
}

// onlyReports hides Client.RecordReportAuth. A handler that serves one request would call it for every wrong token.
type onlyReports struct{ reports.Recorder }

func fail(w http.ResponseWriter, err error) {
	switch {
	case errors.Is(err, notifyq.ErrInvalid), errors.Is(err, errTestFailed):
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
	case errors.Is(err, pgx.ErrNoRows):
		http.Error(w, "unauthorized", http.StatusUnauthorized)
	default:
		log.Print(err)
		http.Error(w, "try again later", http.StatusServiceUnavailable)
	}
}

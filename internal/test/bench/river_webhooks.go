package main

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
)

type webhookArgs struct {
	Endpoint int             `json:"endpoint"`
	EventID  string          `json:"eventId"`
	Body     json.RawMessage `json:"body"`
}

func (webhookArgs) Kind() string { return "webhook" }

// webhookWorker is what an application would write without notifyq. It does not encrypt secrets or guard against SSRF.
type webhookWorker struct {
	river.WorkerDefaults[webhookArgs]
	pool   *pgxpool.Pool
	client *http.Client
	sent   atomic.Int64
}

func (w *webhookWorker) Work(ctx context.Context, job *river.Job[webhookArgs]) error {
	var url string
	var secret []byte
	if err := w.pool.QueryRow(ctx, `select url, secret from endpoints where id = $1`, job.Args.Endpoint).Scan(&url, &secret); err != nil {
		return err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(job.Args.Body))
	if err != nil {
		return err
	}

	timestamp := strconv.FormatInt(time.Now().Unix(), 10)
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(job.Args.EventID + "." + timestamp + "."))
	mac.Write(job.Args.Body)

	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Webhook-Id", job.Args.EventID)
	req.Header.Set("Webhook-Timestamp", timestamp)
	req.Header.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))

	resp, err := w.client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	_, _ = io.Copy(io.Discard, resp.Body) // lets the connection be reused
	if resp.StatusCode/100 != 2 {
		return errors.New(resp.Status)
	}

	w.sent.Add(1)
	return nil
}

func drainRiverWebhooks(ctx context.Context, t task) (figures, error) {
	transport := &http.Transport{MaxConnsPerHost: endpointConcurrency, MaxIdleConnsPerHost: endpointConcurrency}
	w := &webhookWorker{client: &http.Client{Transport: transport, Timeout: webhookTimeout}}
	pool, client, err := openRiver(ctx, t, w)
	if err != nil {
		return nil, err
	}
	defer pool.Close()

	w.pool = pool
	if err := createRiverEndpoints(ctx, pool, t.EndpointURLs); err != nil {
		return nil, err
	}
	if _, err := client.InsertManyFast(ctx, riverWebhooks(t)); err != nil {
		return nil, err
	}

	m, err := settle(ctx, pool, t, "river_job")
	if err != nil {
		return nil, err
	}

	m.start(ctx)
	if err := client.Start(ctx); err != nil {
		return nil, err
	}

	out, err := measureDrain(ctx, m, t, anyRiverJobLeft, w.sent.Load)
	return out, errors.Join(err, client.Stop(ctx))
}

func createRiverEndpoints(ctx context.Context, pool *pgxpool.Pool, urls []string) error {
	if _, err := pool.Exec(ctx, `create table endpoints (id integer primary key, url text not null, secret bytea not null)`); err != nil {
		return err
	}

	_, err := pool.Exec(ctx, `insert into endpoints select i - 1, url, sha256(url::bytea)
		from unnest($1::text[]) with ordinality e(url, i)`, urls)
	return err
}

func riverWebhooks(t task) []river.InsertManyParams {
	const envelope = `{"eventId":%q,"type":%q,"timestamp":%q,"data":%s,"tenant":"tenant-%d"}`
	now := time.Now().UTC().Format(time.RFC3339Nano)

	jobs := make([]river.InsertManyParams, t.Jobs)
	for i := range jobs {
		id := uuid.NewString()
		endpoint := i % len(t.EndpointURLs)
		jobs[i].Args = webhookArgs{endpoint, id, fmt.Appendf(nil, envelope, id, webhookTopic, now, webhookData, endpoint)}
	}
	return jobs
}

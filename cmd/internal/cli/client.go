package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

// client asks the API.
type client struct {
	base    *url.URL
	key     string
	keyFrom string // what to look at if the key is refused
	http    *http.Client
}

// Bounds of a request.
const (
	patience  = 10 * time.Second // the API itself gives up after 5 s
	maxAnswer = 64 << 20
)

func newClient(address, keyFile string, env func(string) string) (*client, error) {
	from := "-url"
	if address == "" {
		address, from = env(envURL), envURL
	}
	if address == "" {
		address = defaultURL
	}
	base, err := url.Parse(strings.TrimRight(strings.TrimSpace(address), "/"))
	if err != nil || (base.Scheme != "http" && base.Scheme != "https") || base.Host == "" || base.RawQuery != "" || base.User != nil {
		return nil, misused("%s must be such as http://notifyq.example.com:3000", from)
	}
	c := &client{base: base, http: &http.Client{
		Timeout: patience,
		// A POST would arrive as a GET, and the key at another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	c.key, c.keyFrom, err = readKey(keyFile, env)
	return c, err
}

func readKey(file string, env func(string) string) (key, from string, err error) {
	key, from = env(envKey), envKey
	if file != "" || key == "" {
		named := "-key-file"
		if file == "" {
			file, named = env(envKeyFile), envKeyFile
		}
		if file == "" {
			return "", "", nil // without keys the API answers its own machine
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return "", "", misused("%s: %s", named, err)
		}
		key, from = string(text), "the file "+file
	}
	key = strings.TrimSpace(key)
	if key == "" || strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", "", misused("%s holds no API key: that is one word of visible ASCII", from)
	}
	return key, from, nil
}

// get reads an answer into the value, and returns it as it came.
func (c *client) get(ctx context.Context, path string, into any) (json.RawMessage, error) {
	return c.ask(ctx, http.MethodGet, path, nil, into)
}

func (c *client) post(ctx context.Context, path string, body, into any) (json.RawMessage, error) {
	return c.ask(ctx, http.MethodPost, path, body, into)
}

func (c *client) ask(ctx context.Context, method, path string, body, into any) (json.RawMessage, error) {
	var sent io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}
		sent = bytes.NewReader(text)
	}
	r, err := http.NewRequestWithContext(ctx, method, c.base.String()+path, sent)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Accept", "application/json")
	if body != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	if c.key != "" {
		r.Header.Set("Authorization", "Bearer "+c.key)
	}
	answer, err := c.http.Do(r)
	if err != nil {
		return nil, c.unreachable(ctx, err)
	}
	defer func() { _ = answer.Body.Close() }()
	text, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	if err != nil {
		return nil, c.unreachable(ctx, err)
	}
	if answer.StatusCode < 200 || answer.StatusCode > 299 {
		return nil, c.refused(r, answer, text)
	}
	if err := json.Unmarshal(text, into); err != nil {
		return nil, fmt.Errorf("%s answers %s, and not as notifyq-api does: is it the API's address?", c.base, path)
	}
	return text, nil
}

func (c *client) unreachable(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return errors.New("stopped before the API had answered")
	}
	var wrapped *url.Error
	if errors.As(err, &wrapped) {
		err = wrapped.Err // without the path, which may hold somebody's address
		if wrapped.Timeout() {
			err = fmt.Errorf("no answer within %s", span(patience))
		}
	}
	return &problem{detail: fmt.Sprintf("can't reach the API at %s: %s. Is it up, and is %s or -url right?", c.base, err, envURL)}
}

func (c *client) refused(r *http.Request, answer *http.Response, text []byte) error {
	p := &problem{status: answer.StatusCode, client: c, route: r.Method + " " + r.URL.Path, retryAfter: answer.Header.Get("Retry-After")}
	var body struct {
		Code, Detail, CurrentStatus string
		Errors                      []fieldError
	}
	kind, _, _ := mime.ParseMediaType(answer.Header.Get("Content-Type"))
	if kind == "application/problem+json" && json.Unmarshal(text, &body) == nil {
		p.code, p.detail, p.current, p.errors = body.Code, body.Detail, body.CurrentStatus, body.Errors
	}
	return p
}

// Package headertemplate builds the hook notifyq.TenantWebhooks.Headers from a setting. Each line is a header whose value is a Go
// template:
//
//	X-Hub-Signature-256: sha256={{hmac "sha256" .Secret .Body | hex}}
//	X-GitHub-Event: {{.Topic}}
//
// The lines are split before they are rendered, so no value can add a header.
package headertemplate

import (
	"context"
	"crypto/hmac"
	"crypto/sha1" //nolint:gosec // existing receivers require it, and HMAC does not rely on resistance to collisions
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"strconv"
	"strings"
	"text/template"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
)

const maxBytes = 8 << 10

// fields are what a template can use.
type fields struct {
	Tenant     string
	Endpoint   string // its name
	EndpointID string
	URL        string
	EventID    string
	Topic      string
	Timestamp  string // in Unix seconds
	Time       time.Time
	Secret     string
	Secrets    []string
	Signature  string
	Body       string
}

var functions = template.FuncMap{
	"hmac":   sum,
	"hex":    func(raw string) string { return hex.EncodeToString([]byte(raw)) },
	"base64": func(raw string) string { return base64.StdEncoding.EncodeToString([]byte(raw)) },
}

var algorithms = map[string]func() hash.Hash{"sha1": sha1.New, "sha256": sha256.New, "sha512": sha512.New}

var errAlgorithm = errors.New(`the first argument of hmac must be "sha256", "sha1" or "sha512"`)

// sum returns the raw HMAC of the joined parts.
func sum(algorithm, key, first string, rest ...string) (string, error) {
	newHash, found := algorithms[algorithm]
	if !found {
		return "", errAlgorithm
	}

	mac := hmac.New(newHash, []byte(key))
	_, _ = io.WriteString(mac, first)
	for _, part := range rest {
		_, _ = io.WriteString(mac, part)
	}
	return string(mac.Sum(nil)), nil
}

// Headers is a parsed setting. It is safe for concurrent use.
type Headers struct{ lines []line }

type line struct {
	number int
	name   string
	value  *template.Template
}

// Parse checks the templates by rendering a sample. Its errors never quote the text, which may have a token.
func Parse(text string) (*Headers, error) {
	if len(text) > maxBytes {
		return nil, errors.New("must be at most 8,192 bytes")
	}

	h := &Headers{}
	seen := map[string]bool{}
	for i, given := range strings.Split(text, "\n") {
		if strings.TrimSpace(given) == "" {
			continue
		}

		l, err := parseLine(i+1, given)
		if err != nil {
			return nil, fmt.Errorf("line %d %w", i+1, err)
		}

		name := strings.ToLower(l.name)
		if seen[name] {
			return nil, fmt.Errorf("line %d must not repeat a name", l.number)
		}
		seen[name] = true
		h.lines = append(h.lines, l)
	}

	if len(h.lines) == 0 {
		return nil, errors.New("must have at least one header")
	}

	rendered, err := h.render(&sample)
	if err != nil {
		return nil, err
	}
	if rule := eventheader.CheckHook(rendered); rule != "" {
		return nil, errors.New(rule)
	}
	return h, nil
}

// sample has one secret, because most endpoints do.
var sample = fields{
	Tenant:     "acme",
	Endpoint:   "crm",
	EndpointID: "0b9f6a52-3c1d-4e8f-9a7b-5d2c4e6f8a10",
	URL:        "https://example.com/hooks",
	EventID:    "019b76da-a800-7000-8000-000000000000",
	Topic:      "invoice.paid",
	Timestamp:  "1767225600",
	Time:       time.Unix(1767225600, 0).UTC(),
	Secret:     "sample",
	Secrets:    []string{"sample"},
	Signature:  "v1,c2FtcGxl",
	Body:       `{"invoice":17}`,
}

func parseLine(number int, text string) (line, error) {
	name, value, found := strings.Cut(text, ":")
	if !found {
		return line{}, errors.New(`must have the form "Name: template"`)
	}

	parsed, err := template.New("").Funcs(functions).Parse(strings.TrimSpace(value))
	if err != nil {
		return line{}, errors.New("must be a valid Go template; the functions for signatures are hmac, hex and base64")
	}

	l := line{number: number, name: strings.TrimSpace(name), value: parsed}
	rendered, err := l.render(&sample)
	if err != nil {
		return line{}, err
	}
	if strings.ContainsFunc(rendered, func(r rune) bool { return r < ' ' || r > '~' }) {
		return line{}, errors.New("must give printable ASCII; pass the result of hmac to hex or base64")
	}
	if strings.Contains(rendered, `\n`) { // the next header would become part of this one, such as a signature
		return line{}, errors.New(`must end with a real line break instead of \n; you can put the lines in a file`)
	}
	if rule := eventheader.CheckHook(map[string]string{l.name: rendered}); rule != "" {
		return line{}, errors.New(rule)
	}
	return l, nil
}

var errRender = errors.New("must use only the fields Tenant, Endpoint, EndpointID, URL, EventID, Topic, Timestamp, Time, Secret, " +
	`Secrets, Signature and Body, and call hmac with strings, as in hmac "sha256" .Secret .Body`)

func (l line) render(f *fields) (string, error) {
	var value strings.Builder
	err := l.value.Execute(&value, f)
	switch {
	case errors.Is(err, errAlgorithm):
		return "", fmt.Errorf("is invalid: %w", errAlgorithm)
	case err != nil:
		return "", errRender
	}
	return strings.TrimSpace(value.String()), nil
}

func (h *Headers) render(f *fields) (map[string]string, error) {
	headers := make(map[string]string, len(h.lines))
	for _, l := range h.lines {
		value, err := l.render(f)
		if err != nil {
			return nil, fmt.Errorf("line %d %w", l.number, err)
		}
		headers[l.name] = value
	}
	return headers, nil
}

// Render is the hook.
func (h *Headers) Render(_ context.Context, m notifyq.WebhookMessage) (map[string]string, error) {
	return h.render(&fields{
		Tenant:     m.Endpoint.Tenant,
		Endpoint:   m.Endpoint.Name,
		EndpointID: m.Endpoint.ID,
		URL:        m.Endpoint.URL,
		EventID:    m.EventID.String(),
		Topic:      m.Topic,
		Timestamp:  strconv.FormatInt(m.Time.Unix(), 10),
		Time:       m.Time,
		Secret:     m.Secret,
		Secrets:    m.Secrets,
		Signature:  m.Signature,
		Body:       string(m.Body),
	})
}

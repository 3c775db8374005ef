package released_test

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// document is the part of an OpenAPI document that programs depend on.
type document struct {
	Paths      map[string]map[string]operation
	Components struct{ Schemas map[string]*schema }
}

type operation struct {
	OperationID string
	Parameters  []struct {
		Name, In string
		Required bool
		Schema   *schema
	}
	RequestBody *struct {
		Required bool
		Content  map[string]struct{ Schema *schema }
	}
	Responses map[string]struct {
		Content map[string]struct{ Schema *schema }
	}
}

type schema struct {
	Ref        string `json:"$ref"`
	Type       any    // a name, or several
	Format     string
	Enum       []any
	Required   []string
	Properties map[string]*schema
	Items      *schema
	AnyOf      []*schema

	Minimum, MinLength, MinItems *float64
	Maximum, MaxLength, MaxItems *float64
}

// routes returns the methods and paths of both binaries, except the docs page's files. It adds the request parameters and
// the JSON members of requests and responses from the OpenAPI document. All errors of a route count as one response,
// "problem".
func routes(t *testing.T) surface {
	found := make(surface)
	patterns, err := standalone.Patterns()
	require.NoError(t, err)
	patterns = slices.DeleteFunc(patterns, func(pattern string) bool { return strings.HasPrefix(pattern, "GET /docs/") })
	for _, pattern := range patterns {
		found.add(pattern, "notifyq-api")
	}
	for _, pattern := range workerRoutes(t, patterns) {
		found.add(pattern, "notifyq-worker")
	}
	d := documented(t)
	for path, operations := range d.Paths {
		for method, op := range operations {
			d.addOperation(found, strings.ToUpper(method)+" "+path, &op)
		}
	}
	return found
}

// openAPINames returns the names that generated clients use for types and methods: each schema with its members, and each
// operation ID with its route and the schemas of its bodies.
func openAPINames(t *testing.T) surface {
	found, d := make(surface), documented(t)
	for name, s := range d.Components.Schemas {
		found.add("schema " + name)
		for member, inner := range s.Properties {
			found.add("schema "+name+"."+member, inner.references()...)
		}
	}
	for path, operations := range d.Paths {
		for method, op := range operations {
			name := "operation " + op.OperationID
			found.add(name, strings.ToUpper(method)+" "+path)
			if op.RequestBody != nil {
				found.add(name+" body", op.RequestBody.Content["application/json"].Schema.references()...)
			}
			for status, resp := range op.Responses {
				if s := resp.Content["application/json"].Schema; s != nil {
					found.add(name+" "+status, s.references()...)
				}
			}
		}
	}
	return found
}

// references returns the names of the schemas that s, its items or its alternatives refer to.
func (s *schema) references() (names []string) {
	if s == nil {
		return nil
	}
	if s.Ref != "" {
		return []string{strings.TrimPrefix(s.Ref, "#/components/schemas/")}
	}
	for _, alternative := range s.AnyOf {
		names = append(names, alternative.references()...)
	}
	return append(names, s.Items.references()...)
}

func documented(t *testing.T) (d document) {
	absent := http.NotFoundHandler()
	h, err := standalone.New(standalone.Config{
		Config: httpapi.Config{Client: new(notifyq.Client)}, Docs: true, Health: absent, Metrics: absent, Demo: absent,
	})
	require.NoError(t, err)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/openapi.json", nil))
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &d))
	return d
}

// workerRoutes returns the patterns that a worker serves. It needs no database.
func workerRoutes(t *testing.T, patterns []string) (served []string) {
	s, err := settings.Load([]string{"DATABASE_URL=host=" + t.TempDir(), "PORT=0", "PROVIDER=mock"}, settings.Options{Role: settings.RoleWorker})
	require.NoError(t, err)
	node, err := app.NewNode(t.Context(), app.NodeConfig{
		Name: "notifyq-worker", Settings: s, Logger: slog.New(slog.DiscardHandler), Worker: true,
		Margins: dbtest.Margins(),
	})
	require.NoError(t, err)
	listener, err := node.Listen(t.Context())
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- node.Run(ctx, listener) }()
	for _, pattern := range patterns {
		method, path, _ := strings.Cut(pattern, " ")
		r, err := http.NewRequestWithContext(ctx, method, "http://"+listener.Addr().String()+path, http.NoBody)
		require.NoError(t, err)
		r.Close = true
		resp, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		_, _ = io.Copy(io.Discard, resp.Body)
		require.NoError(t, resp.Body.Close())
		if resp.StatusCode != http.StatusNotFound {
			served = append(served, pattern)
		}
	}
	stop()
	if err := <-ended; err != nil {
		t.Logf("it never had a database: %v", err)
	}
	return served
}

func (d *document) addOperation(found surface, route string, op *operation) {
	for _, p := range op.Parameters {
		d.addRequest(found, route+" "+p.In+":"+p.Name, p.Schema, p.Required)
	}
	if op.RequestBody != nil {
		for _, content := range op.RequestBody.Content {
			d.addRequest(found, route+" body", content.Schema, op.RequestBody.Required)
		}
	}
	for status, resp := range op.Responses {
		name := route + " " + status
		if code, err := strconv.Atoi(status); err != nil || code >= http.StatusBadRequest {
			name = route + " problem"
		}
		for kind, content := range resp.Content {
			found.add(name, kind)
			d.addResponse(found, name, content.Schema, true)
		}
	}
}

func (d *document) resolved(s *schema) *schema {
	if name, is := strings.CutPrefix(s.Ref, "#/components/schemas/"); is {
		return d.Components.Schemas[name]
	}
	return s
}

// kind returns the format or type, and whether it is nullable.
func (s *schema) kind() (name string, nullable bool) {
	names, several := s.Type.([]any)
	if !several {
		names = []any{s.Type}
	}
	for _, n := range names {
		switch n {
		case "null":
			nullable = true
		case nil:
			name = "any"
		default:
			name = n.(string)
		}
	}
	if s.Format != "" {
		name = s.Format
	}
	return name, nullable
}

func (d *document) addRequest(found surface, name string, s *schema, required bool) {
	s = d.resolved(s)
	kind, _ := s.kind()
	found.add(name, kind)
	if required {
		found.add(name, "required")
	}
	for _, value := range s.Enum {
		if value != nil {
			found.add(name, "takes "+value.(string))
		}
	}
	for word, limits := range map[string][]*float64{
		"from ": {s.Minimum, s.MinLength, s.MinItems}, "to ": {s.Maximum, s.MaxLength, s.MaxItems},
	} {
		for _, limit := range limits {
			if limit != nil {
				found.add(name, word+strconv.FormatFloat(*limit, 'f', -1, 64))
			}
		}
	}
	for member, inner := range s.Properties {
		d.addRequest(found, name+"."+member, inner, slices.Contains(s.Required, member))
	}
	if s.Items != nil {
		d.addRequest(found, name+"[]", s.Items, false)
	}
}

func (d *document) addResponse(found surface, name string, s *schema, always bool) {
	s = d.resolved(s)
	kind, nullable := s.kind()
	found.add(name, kind)
	if nullable {
		found.add(name, "nullable")
	}
	if !always {
		found.add(name, "optional")
	}
	for member, inner := range s.Properties {
		d.addResponse(found, name+"."+member, inner, slices.Contains(s.Required, member))
	}
	if s.Items != nil {
		d.addResponse(found, name+"[]", s.Items, true)
	}
}

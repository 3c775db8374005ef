// Package readme_test compiles the Go that the README and the pages under docs/ show. It stands in the files of this folder, one a
// page, or in the examples of the providers, and the test compares the two.
package docs_test

import (
	"context"
	"encoding/json"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func schedule() {
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{})

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if err := placeOrder(ctx, tx, order); err != nil {
			return err
		}
		_, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
			IdempotencyKey: "order-confirmed-" + order.ID,
			Recipient:      order.Email,
			Channel:        notifyq.ChannelEmail,
			Payload:        payload, // any JSON
		})
		return err // commit: the mail is queued. Roll back: it never existed.
	})
	check(err)
}

func work() {
	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Client: client,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: provider, Timeout: time.Minute},
		},
		RateLimits: []notifyq.RateLimit{{Max: 5, Window: time.Hour}}, // for each recipient
	})
	err = worker.Run(ctx) // until ctx ends, then drains
	check(err)
}

var _ = []any{schedule, work}

var (
	ctx      context.Context
	pool     *pgxpool.Pool
	client   *notifyq.Client
	provider notifyq.Provider
	payload  json.RawMessage
	order    struct{ ID, Email string }

	mux      *http.ServeMux
	signedIn func(r *http.Request) (struct {
		Name   string
		OnCall bool
	}, error)

	placeOrder func(ctx context.Context, db, order any) error
	check      func(error)
	use        func(...any)
)

func TestShownCodeCompiles(t *testing.T) {
	t.Parallel()
	words := func(code []byte) string { return strings.Join(strings.Fields(string(code)), " ") }
	var compiled strings.Builder
	add := func(name string) error {
		source, err := os.ReadFile(name)
		compiled.WriteString(words(source) + "\n")
		return err
	}
	for _, folder := range []string{".", "../../../examples/transactions"} { // which has tests of its own
		require.NoError(t, filepath.WalkDir(folder, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" {
				return err
			}
			return add(path)
		}))
	}
	examples, err := filepath.Glob("../../../providers/*/example_test.go")
	require.NoError(t, err)
	for _, name := range examples {
		require.NoError(t, add(name))
	}
	pages, err := filepath.Glob("../../../docs/*.md")
	require.NoError(t, err)
	vendors, err := filepath.Glob("../../../docs/providers/*.md")
	require.NoError(t, err)
	shown := 0
	for _, name := range append(append(pages, vendors...), "../../../README.md") {
		page, err := os.ReadFile(name)
		require.NoError(t, err)
		for _, block := range strings.Split(string(page), "```go\n")[1:] {
			code, _, _ := strings.Cut(block, "```")
			assert.True(t, strings.Contains(compiled.String(), words([]byte(code))),
				"%s shows code that nothing compiles. Put it into a file of internal/test/docs, or into a provider's example_test.go:\n%s", name, code)
			shown++
		}
	}
	require.Positive(t, shown)
}

// A name may leave out the folders before it.
func TestNamedFilesExist(t *testing.T) {
	t.Parallel()
	const root = "../../.."
	var files strings.Builder
	require.NoError(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Name() == ".git" && d.IsDir() {
			return fs.SkipDir
		}
		files.WriteString(filepath.ToSlash(path) + "\n")
		return err
	}))
	pages, err := filepath.Glob(root + "/docs/*.md")
	require.NoError(t, err)
	for _, name := range append(pages, root+"/README.md", root+"/DESIGN.md") {
		page, err := os.ReadFile(name)
		require.NoError(t, err)
		for _, file := range regexp.MustCompile("`([\\w.][\\w./-]*\\.(?:go|sql|md|yaml|json|sh))`").FindAllStringSubmatch(string(page), -1) {
			assert.True(t, strings.Contains(files.String(), "/"+file[1]+"\n"), "%s names %s", name, file[1])
		}
	}
}

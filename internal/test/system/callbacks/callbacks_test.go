// Package callbacks tests that no callback of a public configuration can end the application's process.
package callbacks

import (
	"context"
	"crypto/tls"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/forward"
	"github.com/notifyq/notifyq/internal/test/cloudtest"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/metrics"
	"github.com/notifyq/notifyq/migrate"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/chatwebhook"
	"github.com/notifyq/notifyq/providers/fcm"
	httpprovider "github.com/notifyq/notifyq/providers/http"
	"github.com/notifyq/notifyq/providers/mailgun"
	"github.com/notifyq/notifyq/providers/postmark"
	"github.com/notifyq/notifyq/providers/resend"
	"github.com/notifyq/notifyq/providers/sendgrid"
	"github.com/notifyq/notifyq/providers/ses"
	"github.com/notifyq/notifyq/providers/slack"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/providers/sns"
	"github.com/notifyq/notifyq/providers/telegram"
	"github.com/notifyq/notifyq/providers/tracing"
	"github.com/notifyq/notifyq/providers/twilio"
	"github.com/notifyq/notifyq/providers/vonage"
	"github.com/notifyq/notifyq/providers/webpush"
	"github.com/notifyq/notifyq/publishers/aws"
	"github.com/notifyq/notifyq/publishers/kafka"
	"github.com/notifyq/notifyq/publishers/nats"
	"github.com/notifyq/notifyq/publishers/rabbitmq"
	"github.com/notifyq/notifyq/publishers/webhook"
	"github.com/notifyq/notifyq/recipients"
	"github.com/notifyq/notifyq/reports"
	"github.com/notifyq/notifyq/suppressioncsv"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/unsubscribe"
	"github.com/notifyq/notifyq/users"
	"github.com/notifyq/notifyq/users/api"
)

const (
	module   = "github.com/notifyq/notifyq"
	patience = 30 * time.Second
)

// configurations are searched for callbacks, together with the structs that they contain.
var configurations = []reflect.Type{
	reflect.TypeFor[api.Config](),
	reflect.TypeFor[apns.Config](),
	reflect.TypeFor[aws.Config](),
	reflect.TypeFor[chatwebhook.Config](),
	reflect.TypeFor[console.Options](),
	reflect.TypeFor[console.PortalOptions](),
	reflect.TypeFor[fcm.Config](),
	reflect.TypeFor[forward.Config](),
	reflect.TypeFor[httpprovider.Config](),
	reflect.TypeFor[kafka.Config](),
	reflect.TypeFor[mailgun.Config](),
	reflect.TypeFor[metrics.Config](),
	reflect.TypeFor[migrate.Options](),
	reflect.TypeFor[migrate.UpgradeOptions](),
	reflect.TypeFor[nats.Config](),
	reflect.TypeFor[postmark.Config](),
	reflect.TypeFor[rabbitmq.Config](),
	reflect.TypeFor[recipients.Config](),
	reflect.TypeFor[reports.Config](),
	reflect.TypeFor[resend.Config](),
	reflect.TypeFor[sendgrid.Config](),
	reflect.TypeFor[ses.Config](),
	reflect.TypeFor[slack.Config](),
	reflect.TypeFor[smtp.Config](),
	reflect.TypeFor[sns.Config](),
	reflect.TypeFor[suppressioncsv.Options](),
	reflect.TypeFor[telegram.Config](),
	reflect.TypeFor[templates.Config](),
	reflect.TypeFor[tracing.Config](),
	reflect.TypeFor[twilio.Config](),
	reflect.TypeFor[unsubscribe.Options](),
	reflect.TypeFor[users.Setup](),
	reflect.TypeFor[vonage.Config](),
	reflect.TypeFor[webhook.Config](),
	reflect.TypeFor[webhook.SenderConfig](),
	reflect.TypeFor[webpush.Config](),
}

// sharesGoroutine lists the callbacks that run too often for a goroutine of their own, so that only their panics are contained.
var sharesGoroutine = []string{"notifyq.ProviderConfig.Provider/CanBatch", "notifyq.ClientConfig.Recipients/worker", "metrics.Config.Client/logger"}

func TestMain(m *testing.M) {
	cloudtest.Isolate()

	// The AWS chain then asks Isolate's endpoint for a role, through the provider's Transport. Any file serves as the token.
	_ = os.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "callbacks_test.go")
	_ = os.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/test")
	_ = os.Setenv("AWS_MAX_ATTEMPTS", "1")

	slog.SetDefault(slog.New(slog.DiscardHandler))
	dbtest.Main(m)
}

// cases are keyed by field. A variant follows a slash.
type cases map[string]func(f *fixture)

func allCases() cases {
	all := cases{}
	for _, some := range []cases{clientCases(), workerCases(), poolCases(), handlerCases(), providerCases(), publisherCases()} {
		maps.Copy(all, some)
	}
	return all
}

func TestSystemProcessSurvivesEveryCallback(t *testing.T) {
	t.Parallel()
	endings := map[string]func(){
		"panic":  func() { panic("canary") },
		"Goexit": runtime.Goexit,
	}

	for name, run := range allCases() {
		for ending, end := range endings {
			if ending == "Goexit" && slices.Contains(sharesGoroutine, name) {
				continue
			}

			t.Run(name+"/"+ending, func(t *testing.T) {
				t.Parallel()
				f := &fixture{T: t, end: end}
				run(f)
				f.until(f.crashed.Load, "the callback runs")
			})
		}
	}
}

func TestEveryCallbackHasACase(t *testing.T) {
	t.Parallel()
	all := allCases()
	seen := map[string]bool{}
	for _, configuration := range configurations {
		for _, field := range callbacksOf("", configuration, seen) {
			if all[field] == nil {
				t.Errorf("no case panics in %s", field)
			}
		}
	}

	for _, name := range declaredConfigurations(t) {
		if !seen[name] {
			t.Errorf("add %s to configurations", name)
		}
	}
}

// callbacksOf returns the fields that can hold the application's code. It adds the structs that it visits to seen.
func callbacksOf(field string, t reflect.Type, seen map[string]bool) []string {
	switch t.Kind() {
	case reflect.Func, reflect.Interface:
		return []string{field}
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return callbacksOf(field, t.Elem(), seen)
	default:
	}

	if t == reflect.TypeFor[tls.Config]() {
		return []string{field}
	}

	name := t.PkgPath() + "." + t.Name()
	if t.Kind() != reflect.Struct || !strings.HasPrefix(name, module) || seen[name] {
		return nil
	}
	seen[name] = true

	var found []string
	for member := range t.Fields() {
		if member.IsExported() {
			found = append(found, callbacksOf(t.String()+"."+member.Name, member.Type, seen)...)
		}
	}
	return found
}

// declaredConfigurations reads the source of the public packages.
func declaredConfigurations(t *testing.T) (names []string) {
	declaration := regexp.MustCompile(`(?m)^type ((?:[A-Z]\w*)?(?:Config|Options|Setup)) struct`)
	root := os.DirFS("../../../..")

	err := fs.WalkDir(root, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && slices.Contains([]string{".ci", ".git", "cmd", "examples", "internal", "testdata"}, entry.Name()) {
			return fs.SkipDir
		}
		if path.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
			return nil
		}

		source, err := fs.ReadFile(root, file)
		for _, match := range declaration.FindAllSubmatch(source, -1) {
			names = append(names, path.Join(module, path.Dir(file))+"."+string(match[1]))
		}
		return err
	})
	require.NoError(t, err)
	require.NotEmpty(t, names)
	return names
}

type fixture struct {
	*testing.T
	end     func()
	crashed atomic.Bool
	db      *dbtest.DB // nil until a client needs it
}

func (f *fixture) crash() {
	f.crashed.Store(true)
	f.end()
}

// crashOnce sets a function to one that crashes in its first call, and later returns zero values.
func crashOnce[F any](f *fixture, callback *F) {
	signature := reflect.TypeFor[F]()
	reflect.ValueOf(callback).Elem().Set(reflect.MakeFunc(signature, func([]reflect.Value) (results []reflect.Value) {
		f.crashFirst()
		for result := range signature.Outs() {
			results = append(results, reflect.Zero(result))
		}
		return results
	}))
}

func (f *fixture) crashFirst() {
	if !f.crashed.Swap(true) {
		f.end()
	}
}

// call runs do as an application or a worker would, which can recover on its own goroutine. It returns nil if do crashed.
func (f *fixture) call(do func(ctx context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(f.Context(), patience)
	defer cancel()

	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { _ = recover() }()
		err = do(ctx)
	}()
	<-done

	require.NoError(f, ctx.Err(), "the call hung")
	require.True(f, f.crashed.Load(), "the callback did not run: %v", err)
	return err
}

// requireFailure requires an error that names the crash, but not the panic's value.
func (f *fixture) requireFailure(err error) {
	require.Error(f, err)
	require.Regexp(f, `panic in|ended its goroutine`, err.Error())
	require.NotContains(f, err.Error(), "canary")
}

// start runs a loop until the test ends, and recovers from nothing.
func (f *fixture) start(run func(ctx context.Context) error) {
	done := make(chan error, 1)
	go func() {
		defer close(done)
		done <- run(f.Context())
	}()
	f.Cleanup(func() { require.NoError(f, <-done) })
}

func (f *fixture) until(condition func() bool, what string) {
	require.Eventually(f, condition, patience, 20*time.Millisecond, what)
}

func (f *fixture) client(cfg notifyq.ClientConfig) *notifyq.Client {
	if f.db == nil {
		f.db = dbtest.New(f.T)
	}

	cfg.Schema = f.db.Schema
	client, err := notifyq.NewClient(f.db.Pool, dbtest.WithMargins(cfg))
	require.NoError(f, err)
	return client
}

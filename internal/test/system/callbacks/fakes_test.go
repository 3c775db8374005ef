package callbacks

import (
	"context"
	"crypto"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/sasl"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// crashing crashes in every method of the interfaces that it implements.
type crashing struct{ f *fixture }

func crashed[T any](c crashing) (zero T, err error) {
	c.f.crash()
	return zero, nil
}

func (c crashing) RoundTrip(*http.Request) (*http.Response, error) { return crashed[*http.Response](c) }

func (c crashing) Read([]byte) (int, error) { return crashed[int](c) }

func (c crashing) Write([]byte) (int, error) { return crashed[int](c) }

func (c crashing) Open(string) (fs.File, error) { return crashed[fs.File](c) }

func (c crashing) Dial(_, _ string) (net.Conn, error) { return crashed[net.Conn](c) }

func (c crashing) Token(context.Context) (string, error) { return crashed[string](c) }

func (crashing) CheckURL(string) error { return nil }

func (c crashing) Send(context.Context, notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
	return crashed[notifyq.WebhookResponse](c)
}

func (c crashing) RecordReports(context.Context, []notifyq.Report) (notifyq.RecordedReports, error) {
	return crashed[notifyq.RecordedReports](c)
}

func (c crashing) Challenge([]byte) (bool, []byte, error) {
	c.f.crash()
	return false, nil, nil
}

// crashingBody is a transport whose responses crash when they are read.
type crashingBody struct{ f *fixture }

func (c crashingBody) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(crashing(c))}, nil
}

type crashingKey struct {
	crypto.Signer
	f *fixture
}

func (k crashingKey) Sign(io.Reader, []byte, crypto.SignerOpts) ([]byte, error) {
	return crashed[[]byte](crashing{k.f})
}

type crashingLogin struct {
	f         *fixture
	inSession bool
}

func (crashingLogin) Name() string { return "PLAIN" }

func (l crashingLogin) Authenticate(context.Context, string) (sasl.Session, []byte, error) {
	if !l.inSession {
		l.f.crash()
	}
	return crashing{l.f}, []byte("\x00ann\x00" + token), nil
}

type crashingTracers struct {
	noop.TracerProvider
	f *fixture
}

func (c crashingTracers) Tracer(string, ...trace.TracerOption) trace.Tracer {
	return crashingTracer{f: c.f}
}

type crashingTracer struct {
	noop.Tracer
	f *fixture
}

func (c crashingTracer) Start(ctx context.Context, name string, _ ...trace.SpanStartOption) (context.Context, trace.Span) {
	c.f.crash()
	return c.Tracer.Start(ctx, name)
}

type crashingObserver struct {
	users.Observer
	f *fixture
}

func (o crashingObserver) Run(context.Context) { o.f.crash() }

type crashingHandler struct {
	slog.Handler
	f *fixture
}

func (h crashingHandler) Enabled(context.Context, slog.Level) bool {
	h.f.crash()
	return false
}

type crashingSource struct {
	*notifyq.Client
	f           *fixture
	calledAgain atomic.Bool
}

func (s *crashingSource) Stats(context.Context) (notifyq.Stats, error) {
	s.f.crashFirst()
	s.calledAgain.Store(true)
	return notifyq.Stats{}, nil
}

// batcher crashes in CanBatch.
type batcher struct {
	notifyq.ProviderFunc
	f *fixture
}

func (batcher) MaxBatch() int { return 10 }

func (b batcher) CanBatch(notifyq.Delivery) bool {
	b.f.crash()
	return true
}

func (batcher) DeliverBatch(_ context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	return make([]notifyq.DeliveryResult, len(batch))
}

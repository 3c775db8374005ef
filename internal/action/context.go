package action

import "context"

// A context carries only what belongs to the request. What changes a call's behavior belongs in [Options].

// ReportHop is the place of one database among those at which a proxy repeats a vendor's request.
type ReportHop struct {
	Repeated bool // an earlier database has had the request
	HasNext  bool // a later one can still get it

	// Moved is set by RecordReports if a report concerns a tenant that has moved.
	Moved bool
}

type reportHopKey struct{}

// WithReportHop returns the context for the calls of RecordReports that serve one request. The hop comes from the request's
// header. It cannot be an option, because the application may wrap the client in a reports.Recorder of its own.
func WithReportHop(ctx context.Context, hop *ReportHop) context.Context {
	return context.WithValue(ctx, reportHopKey{}, hop)
}

// ReportHopOf returns the argument of [WithReportHop], or else the place of a database without a proxy.
func ReportHopOf(ctx context.Context) *ReportHop {
	if hop, ok := ctx.Value(reportHopKey{}).(*ReportHop); ok {
		return hop
	}
	return &ReportHop{}
}

type actorKey struct{}

// WithActor names the caller for the audit log, for the calls that take no notifyq.Operation.
func WithActor(ctx context.Context, actor string) context.Context {
	return context.WithValue(ctx, actorKey{}, actor)
}

// ActorOf returns the actor of [WithActor], or "".
func ActorOf(ctx context.Context) string {
	actor, _ := ctx.Value(actorKey{}).(string)
	return actor
}

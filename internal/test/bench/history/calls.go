package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	osexec "os/exec"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/users"
)

// A call is one row of the table.
type call struct {
	name    string
	do      func() error
	prepare func() error // precedes each run, and is not counted
}

func row(name string, do func() error) call { return call{name: name, do: do} }

func rowAfter(prepare func() error, name string, do func() error) call {
	return call{name: name, do: do, prepare: prepare}
}

// key returns the latest result of newKey.
func (d *database) key() string { return fmt.Sprint("new-", d.serial) }

func (d *database) newKey() string {
	d.serial++
	return d.key()
}

func (d *database) jobCalls(ctx context.Context) []call {
	q := d.queue
	all := d.app.Queue

	newJob := func() notifyq.Notification {
		key := d.newKey()
		return notifyq.Notification{
			IdempotencyKey: key,
			Group:          key,
			Recipient:      d.sent.Recipient,
			Channel:        notifyq.ChannelEmail,
			Payload:        json.RawMessage(`{"subject":"Hello","text":"Hello"}`),
			Delay:          time.Hour,
		}
	}
	schedule := func() error {
		scheduled, err := q.Schedule(ctx, newJob())
		d.job = scheduled.ID
		return err
	}
	findFailure := func() error {
		page, err := q.List(ctx, notifyq.ListParams{Status: notifyq.StatusFailed, Limit: 1})
		if err != nil {
			return err
		}

		d.job = page.Jobs[0].ID
		return nil
	}
	publish := func(tx pgx.Tx) error {
		return errorOf(q.PublishTx(ctx, tx, notifyq.Event{Topic: "order.paid", Key: "order", Ordered: true, Body: []byte("{}")}))
	}
	list := func(c *notifyq.Client, p notifyq.ListParams) func() error {
		p.Limit = 20
		return func() error { return errorOf(c.List(ctx, p)) }
	}

	return []call{
		row("Schedule", schedule),
		row("ScheduleMany", func() error { return errorOf(q.ScheduleMany(ctx, []notifyq.Notification{newJob(), newJob()})) }),
		row("PublishTx", func() error { return pgx.BeginFunc(ctx, d.pool, publish) }),
		row("Get", func() error { return errorOf(q.Get(ctx, d.sent.ID)) }),
		row("GetByKey", func() error { return errorOf(q.GetByKey(ctx, d.sent.IdempotencyKey)) }),
		row("ListByKey", func() error { return errorOf(all.ListByKey(ctx, d.sent.IdempotencyKey)) }),
		row("ListByKeyPrefix", func() error { return errorOf(q.ListByKeyPrefix(ctx, "new-")) }),
		row("Attempts", func() error { return errorOf(q.Attempts(ctx, d.sent.ID)) }),
		row("Operations", func() error { return errorOf(q.Operations(ctx, d.sent.ID)) }),
		row("JobEvents", func() error { return errorOf(q.JobEvents(ctx, d.sent.ID)) }),
		row("Reports", func() error { return errorOf(q.Reports(ctx, d.sent.ID)) }),
		row("Reveal", func() error { return errorOf(q.Reveal(ctx, d.sent.ID, operation)) }),
		row("RecordReports", func() error { return errorOf(all.RecordReports(ctx, []notifyq.Report{newReport(d.sent.ID)})) }),
		row("Explain, sent", func() error { return errorOf(q.Explain(ctx, d.sent.ID)) }),
		rowAfter(schedule, "Explain, pending", func() error { return errorOf(q.Explain(ctx, d.job)) }),
		rowAfter(schedule, "SendNow", func() error { return errorOf(q.SendNow(ctx, d.job, operation)) }),
		rowAfter(schedule, "Cancel", func() error { return errorOf(q.Cancel(ctx, d.job, operation)) }),
		rowAfter(schedule, "CancelByKey", func() error { return errorOf(q.CancelByKey(ctx, d.key(), operation)) }),
		rowAfter(schedule, "Group.Progress", func() error { return errorOf(q.Group(d.key()).Progress(ctx)) }),
		rowAfter(schedule, "Group.Pause", func() error { return q.Group(d.key()).Pause(ctx, operation) }),
		rowAfter(schedule, "Group.Cancel", func() error { return errorOf(q.Group(d.key()).Cancel(ctx, operation)) }),
		rowAfter(schedule, "CancelMany, by recipient", func() error {
			return errorOf(q.CancelMany(ctx, notifyq.CancelParams{Filter: notifyq.ListParams{Recipient: d.sent.Recipient}, Operation: operation}))
		}),
		rowAfter(findFailure, "Redrive", func() error { return errorOf(q.Redrive(ctx, d.job, operation)) }),
		row("RedriveMany, last hour", func() error {
			p := notifyq.RedriveParams{Status: notifyq.StatusFailed, Since: time.Now().Add(-time.Hour), Limit: 1, Operation: operation}
			return errorOf(q.RedriveMany(ctx, p))
		}),
		row("StartRedrive, dry run, last hour", func() error {
			p := notifyq.StartRedriveParams{Status: notifyq.StatusFailed, Since: time.Now().Add(-time.Hour), DryRun: true, Operation: operation}
			return errorOf(q.StartRedrive(ctx, p))
		}),
		row("List", list(all, notifyq.ListParams{})),
		row("List, by tenant", list(q, notifyq.ListParams{})),
		row("List, failed", list(q, notifyq.ListParams{Status: notifyq.StatusFailed})),
		row("List, pending", list(q, notifyq.ListParams{Status: notifyq.StatusPending})),
		row("List, by recipient", list(q, notifyq.ListParams{Recipient: d.sent.Recipient})),
		row("List, pending by user", list(q, notifyq.ListParams{User: largeUser, Status: notifyq.StatusPending})),
		row("List, by user", list(q, notifyq.ListParams{User: largeUser})),
		row("List, by group", list(q, notifyq.ListParams{Group: d.sent.Group})),
		row("List, a month ago", list(q, notifyq.ListParams{Until: time.Now().AddDate(0, -1, 0)})),
		row("List, search for an address", list(all, notifyq.ListParams{Search: d.sent.Recipient})),
		row("List, search for a key", list(all, notifyq.ListParams{Search: d.sent.IdempotencyKey})),
		row("List, search all jobs for a provider ID", list(all, notifyq.ListParams{Search: "unknown"})),
		row("ListGroups", func() error { return errorOfPage(q.ListGroups(ctx, notifyq.ListGroupsParams{})) }),
	}
}

func (d *database) operatorCalls(ctx context.Context) []call {
	q := d.queue
	all := d.app.Queue
	small := all.ForTenant("tenant9")

	suppress := func() error {
		return errorOf(q.Suppressions().Add(ctx, notifyq.Suppression{Channel: notifyq.ChannelEmail, Address: d.newKey() + "@example.test"}, operation))
	}
	listSuppressions := func() error { return errorOfPage(q.Suppressions().List(ctx, notifyq.SuppressionFilter{}, 20, "")) }

	return []call{
		row("Stats", func() error { return errorOf(all.Stats(ctx)) }),
		row("Stats, large tenant", func() error { return errorOf(q.Stats(ctx)) }),
		row("Stats, tenant with 5%", func() error { return errorOf(small.Stats(ctx)) }),
		row("Health", func() error { return errorOf(all.Health(ctx, notifyq.HealthParams{Timeout: time.Minute})) }),
		row("Health, large tenant", func() error { return errorOf(q.Health(ctx, notifyq.HealthParams{Timeout: time.Minute})) }),
		row("notifyq status", func() error { return d.runStatus(ctx, httpapi.Identity{AllTenants: true}) }),
		row("notifyq status, large tenant", func() error { return d.runStatus(ctx, httpapi.Identity{Tenant: largeTenant}) }),
		row("metrics scrape", func() error { return sample(ctx, all) }),
		row("Failures, all", func() error { return errorOf(all.Failures(ctx, notifyq.FailuresParams{})) }),
		row("Outcomes", func() error { return errorOf(all.Outcomes(ctx, notifyq.OutcomesParams{})) }),
		row("ChannelStates", func() error { return errorOf(all.ChannelStates(ctx)) }),
		row("Tenants", func() error { return errorOfPage(all.Tenants(ctx, notifyq.TenantParams{})) }),
		row("Usage", func() error { return errorOf(q.Usage(ctx, notifyq.UsageParams{})) }),
		row("Deliverability of all jobs, for a second", func() error { return errorOf(q.Deliverability(ctx, notifyq.DeliverabilityParams{})) }),
		row("AuditLog", func() error { return errorOfPage(q.AuditLog(ctx, notifyq.AuditParams{Limit: 20})) }),
		row("ListParked", func() error { return errorOf(all.ListParked(ctx, notifyq.ParkedParams{})) }),
		row("ListBlocked", func() error { return errorOf(all.ListBlocked(ctx, notifyq.BlockedParams{})) }),
		row("Suppressions.Add", suppress),
		row("Suppressions.List", listSuppressions),
		rowAfter(suppress, "Suppressions.Remove", func() error {
			filter := notifyq.SuppressionFilter{Address: d.key() + "@example.test", Reason: notifyq.SuppressionManual}
			return errorOf(q.Suppressions().Remove(ctx, filter, operation))
		}),
		row("a worker's first round of maintenance", func() error { return d.runWorker(ctx, afterSeconds(3)) }),
	}
}

// runStatus runs the real CLI, because it decides what is read. The handler lacks /metrics, which "Stats" measures.
func (d *database) runStatus(ctx context.Context, caller httpapi.Identity) error {
	caller.Actor = "bench"
	caller.Scopes = []httpapi.Scope{httpapi.ScopeRead}
	handler, err := httpapi.New(httpapi.Config{
		Client:       d.app.Queue,
		Authenticate: func(*http.Request) (httpapi.Identity, error) { return caller, nil },
		Logger:       logger,
	})
	if err != nil {
		return err
	}

	server := httptest.NewServer(handler)
	defer server.Close()

	cli := osexec.CommandContext(ctx, "go", "run", "-C", repository, "./cmd/notifyq", "status", "-url", server.URL)
	cli.Stderr = os.Stderr
	return cli.Run()
}

func afterSeconds(n int) func() (bool, error) {
	return func() (bool, error) {
		n--
		return n == 0, nil
	}
}

// sample reads what a metrics.Collector reads for a scrape. A real one would take further samples at times of its own.
func sample(ctx context.Context, source *notifyq.Client) error {
	return errors.Join(errorOf(source.Stats(ctx)), errorOf(source.ChannelStates(ctx)), errorOf(source.Holds(ctx)))
}

func (d *database) consoleCalls(ctx context.Context) []call {
	operator := console.Viewer{Actor: "bench", AllTenants: true, MayViewUsers: true}
	tenant := console.Viewer{Actor: "bench", Tenant: new(largeTenant), MayViewUsers: true}

	// Each request has a new handler, whose caches are empty.
	get := func(viewer console.Viewer, path string) func() error {
		options := console.Options{Viewer: func(*http.Request) (console.Viewer, error) { return viewer, nil }, Logger: logger}
		return func() error {
			return serve(console.Handler(d.app.Queue, options), httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil))
		}
	}

	calls := []call{
		row("console /, large tenant", get(tenant, "/")),
		row("console /jobs/ID", get(operator, "/jobs/"+d.sent.ID.String())),
	}
	for _, path := range []string{
		"/", "/activity", "/failures", "/channels", "/tenants", "/tenants?name=" + largeTenant, "/groups", "/users", "/suppressions",
		"/deliverability", "/audit",
	} {
		calls = append(calls, row("console "+path, get(operator, path)))
	}
	return calls
}

func serve(handler http.Handler, request *http.Request) error {
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, request)
	if response.Code != http.StatusOK {
		return fmt.Errorf("status %d", response.Code)
	}
	return nil
}

// addUser stores a user with one notice. Her ID is the new key.
func (d *database) addUser(ctx context.Context) error {
	if err := d.people.Put(ctx, newUser(d.newKey())); err != nil {
		return err
	}
	return errorOf(d.people.Notify(ctx, newNotice(d.key(), d.key())))
}

// userCalls concern the large user, unless their names say otherwise.
func (d *database) userCalls(ctx context.Context) []call {
	p := d.people

	notify := func() error { return errorOf(p.Notify(ctx, newNotice(d.newKey(), largeUser))) }
	addItem := func() (err error) {
		if err := notify(); err != nil {
			return err
		}

		d.inbox, err = p.Inbox(ctx, largeUser, users.InboxParams{})
		return err
	}
	addUser := func() error { return d.addUser(ctx) }
	inbox := func(params users.InboxParams) func() error {
		return func() error { return errorOf(p.Inbox(ctx, largeUser, params)) }
	}
	mark := func(state users.State, s users.Selection) error {
		changed, err := p.Mark(ctx, largeUser, state, s)
		if err != nil {
			return err
		}
		if changed == 0 {
			return errors.New("no item changed")
		}
		return nil
	}
	newest := func() users.Selection { return users.Selection{IDs: []uuid.UUID{d.inbox.Items[0].ID}} }
	setFrequency := func(f users.Frequency) error {
		choice := users.FrequencyChoice{Category: category, Channel: notifyq.ChannelEmail, Frequency: f}
		return errorOf(p.SetTiming(ctx, largeUser, users.Timing{Frequencies: []users.FrequencyChoice{choice}}))
	}
	chooseDigest := func() error { return setFrequency(users.Daily) }
	setEmail := func(enabled bool) error {
		return errorOf(p.SetPreferences(ctx, largeUser, users.Preference{Category: category, Channel: notifyq.ChannelEmail, Enabled: enabled}))
	}

	return []call{
		row("users.Put", func() error { return p.Put(ctx, newUser(largeUser)) }),
		row("users.Get", func() error { return errorOf(p.Get(ctx, largeUser)) }),
		row("users.List", func() error { return errorOf(p.List(ctx, users.ListParams{})) }),
		row("users.Explain", func() error { return errorOf(p.Explain(ctx, largeUser, users.ExplainParams{})) }),
		row("AddDevice", func() error {
			return p.AddDevice(ctx, largeUser, users.Device{Channel: notifyq.ChannelPush, Token: d.newKey()})
		}),
		row("Notify", notify),
		row("Notify, Replace", func() error {
			notice := newNotice(d.newKey(), largeUser)
			notice.Group = "replaced"
			notice.Replace = true
			return errorOf(p.Notify(ctx, notice))
		}),
		row("Inbox", inbox(users.InboxParams{})),
		row("Inbox, unread", inbox(users.InboxParams{Unread: true})),
		row("Inbox, archived", inbox(users.InboxParams{Archived: true})),
		row("Inbox, by group", inbox(users.InboxParams{Group: d.sent.Group})),
		row("Inbox, by category", inbox(users.InboxParams{Category: category})),
		rowAfter(addItem, "Mark one item seen", func() error { return mark(users.Seen, newest()) }),
		rowAfter(addItem, "Mark one item read", func() error { return mark(users.Read, newest()) }),
		rowAfter(addItem, "Mark one item archived", func() error { return mark(users.Archived, newest()) }),
		rowAfter(addItem, "Mark a key read", func() error { return mark(users.Read, users.Selection{Key: d.key()}) }),
		rowAfter(addItem, "Mark a group read", func() error { return mark(users.Read, users.Selection{Group: d.key()}) }),
		rowAfter(addItem, "Mark a category read", func() error { return mark(users.Read, users.Selection{Category: category}) }),
		rowAfter(addItem, "Mark seen, UpTo", func() error { return mark(users.Seen, users.Selection{UpTo: d.inbox.UpTo}) }),
		rowAfter(addItem, "Mark read, UpTo", func() error { return mark(users.Read, users.Selection{UpTo: d.inbox.UpTo}) }),
		rowAfter(addItem, "Mark one item read and unread", func() error {
			return errors.Join(mark(users.Read, newest()), mark(users.Unread, newest()))
		}),
		rowAfter(notify, "Retract a key", func() error { return errorOf(p.Retract(ctx, users.Retraction{Key: d.key()})) }),
		rowAfter(notify, "Retract a group", func() error { return errorOf(p.Retract(ctx, users.Retraction{Group: d.key()})) }),
		row("Preferences", func() error { return errorOf(p.Preferences(ctx, largeUser)) }),
		row("SetPreferences, off and on", func() error { return errors.Join(setEmail(false), setEmail(true)) }),
		row("Timing", func() error { return errorOf(p.Timing(ctx, largeUser)) }),
		rowAfter(chooseDigest, "Notify, chosen digest", notify),
		rowAfter(chooseDigest, "SetTiming", func() error { return setFrequency(users.Immediately) }),
		rowAfter(addUser, "Export a new user", func() error { return p.Export(ctx, d.key(), io.Discard, operation) }),
		rowAfter(addUser, "Erase a new user", func() error { return errorOf(p.Erase(ctx, d.key(), operation)) }),
		rowAfter(addUser, "Erase a new recipient", func() error { return errorOf(d.app.Queue.EraseRecipient(ctx, d.key()+"@example.test")) }),
	}
}

// lastCalls change too much for other calls to follow them.
func (d *database) lastCalls(ctx context.Context) []call {
	fillCap := sync.OnceValue(func() error {
		limits := notifyq.TenantLimits{Caps: notifyq.Caps{InboxItems: int64(d.size) * 40 / 100}}
		return d.app.Queue.Limits().Set(ctx, largeTenant, limits, operation)
	})
	refuse := func() error {
		_, err := d.people.Notify(ctx, newNotice(d.newKey(), largeUser))
		if !errors.Is(err, notifyq.ErrCapReached) {
			return errors.Join(err, errors.New("the cap did not refuse the notice"))
		}
		return nil
	}

	openBells := sync.OnceValue(func() error { return d.openBells(ctx) })
	ageBells := sync.OnceValue(func() error { return errors.Join(openBells(), d.updateUntilAutovacuum(ctx)) })
	awaitPoll := func() error { return d.awaitPoll(ctx) }

	return []call{
		rowAfter(fillCap, "Notify, refused again at a full inboxItems cap", refuse),
		rowAfter(openBells, "one poll of the open bells, after a vacuum", awaitPoll),
		rowAfter(ageBells, "one poll of the open bells, before autovacuum", awaitPoll),
	}
}

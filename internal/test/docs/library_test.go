package docs_test

import (
	"errors"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/recipients"
)

// Snippets from the remaining guides. The tutorial's program is in firstprogram.

type placedOrder struct {
	ID, Email string
	PlacedAt  time.Time
}

func remind(order placedOrder) {
	_, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "reminder-" + order.ID,
		Recipient:      order.Email,
		Channel:        notifyq.ChannelEmail,
		Payload:        payload,
		Priority:       notifyq.PriorityLow,
		SendAt:         order.PlacedAt.Add(24 * time.Hour),
		ExpiresAt:      order.PlacedAt.Add(72 * time.Hour),
	})
	check(err)
}

func joinSpellings() {
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{
		RecipientKey: recipients.Keys(recipients.Config{Country: "DE"}), // default country for phone numbers
	})
	use(client, err)
}

func showQueue() {
	mux.Handle("/queue/", http.StripPrefix("/queue", console.Handler(client, console.Options{
		Viewer: func(r *http.Request) (console.Viewer, error) {
			user, err := signedIn(r) // your service's authentication; an error denies access
			if err != nil {
				return console.Viewer{}, err
			}
			if user.OnCall { // all tenants, with the right to reveal and to operate
				return console.Viewer{Actor: user.Name, AllTenants: true, MayOperate: true}, nil
			}
			return console.Viewer{Actor: user.Name, Tenant: &user.Tenant, NoReveal: true}, nil
		},
	})))
}

func operate() error {
	job, err := client.Cancel(ctx, id, notifyq.Operation{Actor: "ann", Reason: "order cancelled"})
	if errors.Is(err, notifyq.ErrNotCancellable) {
		log.Printf("cannot cancel: job is %s", job.Status)
	}

	// Redrive the dead letters of an outage at 20 jobs per second.
	redrive, err := client.StartRedrive(ctx, notifyq.StartRedriveParams{
		Since: outageBegan, PerSecond: 20, Operation: notifyq.Operation{Actor: "ann", Reason: "provider recovered"},
	})
	if err != nil {
		return err
	}
	redrive, err = client.GetRedrive(ctx, redrive.ID) // redrive.Done of redrive.Total
	use(redrive)
	return err
}

func tried(t require.TestingT) {
	provider := &notifyqtest.Provider{}
	require.NoError(t, placeOrder(ctx, pool, order)) // your code, which calls ScheduleTx

	err := notifyqtest.RunDue(ctx, pool, notifyq.WorkerConfig{
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: provider},
		},
	})
	require.NoError(t, err)
	require.Len(t, provider.To(order.Email), 1)
}

func explain() {
	why, err := client.Explain(ctx, id)
	check(err)
	for _, cause := range why.Causes { // most important first
		fmt.Println(cause.Text, cause.Do)
	}
}

func reveal() {
	shown, err := client.Reveal(ctx, id, notifyq.Operation{Actor: "ann", Reason: "support ticket 4711"})
	check(err)
	fmt.Println(shown.Job.Recipient, string(shown.Payload))

	done, err := client.Operations(ctx, id)
	check(err)
	for _, d := range done { // oldest first
		fmt.Println(d.At, d.What, d.Actor, d.Reason)
	}
}

func readOnReplica() {
	ctx, age := notifyq.WithReadAge(ctx)
	page, err := client.List(ctx, notifyq.ListParams{Status: notifyq.StatusFailed})
	maxAge, known := age.Max() // zero if the primary served the read
	use(page, err, maxAge, known)
}

var _ = []any{remind, joinSpellings, explain, reveal, showQueue, operate, tried, readOnReplica}

var (
	id          uuid.UUID
	outageBegan time.Time
)

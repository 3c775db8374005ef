package notifyqtest

import (
	"context"
	"sync"

	"github.com/notifyq/notifyq"
)

// batchTrial is the state of one running check of a notifyq.BatchProvider.
type batchTrial struct {
	*providerTrial
	provider notifyq.BatchProvider
}

// withBatches runs check only if the provider has batching turned on.
func withBatches(check func(batchTrial)) func(*providerTrial) {
	return func(tr *providerTrial) {
		p, ok := tr.Provider().(notifyq.BatchProvider)
		if !ok || p.MaxBatch() < 2 {
			return
		}

		if h, ok := tr.ProviderHarness.(*httpHarness); ok && h.Batch == nil {
			tr.faultf("invalid harness: HTTPService.Batch is required for a notifyq.BatchProvider")
			return
		}
		if !p.CanBatch(tr.newAttempt("").Delivery) {
			tr.faultf("invalid harness: CanBatch must accept the harness's notification")
			return
		}

		check(batchTrial{providerTrial: tr, provider: p})
	}
}

// newBatch returns n new notifications, or as many as fit in a batch.
func (tr batchTrial) newBatch(n int) []attempt {
	batch := make([]attempt, min(n, tr.provider.MaxBatch()))
	for i := range batch {
		batch[i] = tr.newAttempt("")
	}
	return batch
}

// deliverBatch makes one call and checks the rules that apply to every batch.
func (tr batchTrial) deliverBatch(ctx context.Context, batch []attempt) []notifyq.DeliveryResult {
	ctx, cancel := context.WithTimeout(ctx, tr.limits.accept)
	defer cancel()

	deliveries := make([]notifyq.Delivery, len(batch))
	for i, a := range batch {
		deliveries[i] = a.Delivery
	}

	results, err := callWithGrace(ctx.Done(), tr.limits.late, func() ([]notifyq.DeliveryResult, error) {
		return tr.provider.DeliverBatch(ctx, deliveries), nil
	})
	if err != nil {
		tr.faultf("DeliverBatch: %w", err)
		return nil
	}
	if len(results) != len(batch) {
		tr.faultf("DeliverBatch returned %d results for %d deliveries", len(results), len(batch))
		return nil
	}

	for i, r := range results {
		tr.checkError(batch[i], r.Err)
	}
	return results
}

func checkBatchResults(tr batchTrial) {
	batch := tr.newBatch(1000)
	invalid := batch[0]
	invalid.Payload = []byte(`{"text":`)
	withInvalid := tr.provider.CanBatch(invalid.Delivery)
	if withInvalid {
		batch[0] = invalid
	}

	for i, r := range tr.deliverBatch(tr.ctx, batch) {
		switch {
		case i == 0 && withInvalid:
			if r.Err != nil && !notifyq.IsPermanent(r.Err) {
				tr.faultf("invalid item: want notifyq.Permanent, got: %w", r.Err)
			}
		case r.Err != nil:
			tr.faultf("item %d failed although the service accepts it: %w", i, r.Err)
		default:
			tr.expectRequests(batch[i], 1)
		}
	}
}

func checkBatchFailures(tr batchTrial) {
	expect := func(ctx context.Context, when string, batch []attempt, is func(error) bool, requests int) {
		for i, r := range tr.deliverBatch(ctx, batch) {
			if !is(r.Err) {
				tr.faultf("%s: item %d has the wrong outcome: %v", when, i, r.Err)
			}
			tr.expectRequests(batch[i], requests)
		}
	}

	tr.Behave(Away)
	expect(tr.ctx, "unavailable service", tr.newBatch(3), notifyq.IsNotSent, 0)

	outcomes := map[Behaviour]func(error) bool{
		Defers: isDeferred,
		Bars:   notifyq.IsMisconfigured,
		Cuts:   notifyq.IsAmbiguous,
	}
	for b, is := range outcomes {
		if tr.Behave(b) {
			expect(tr.ctx, "behaviour "+b.String(), tr.newBatch(3), is, 1)
		}
	}

	tr.Behave(Silent)
	batch := tr.newBatch(3)
	ctx, cancel := context.WithCancel(tr.ctx)
	var wg sync.WaitGroup
	wg.Go(func() { tr.cancelOnArrival(batch[len(batch)-1], cancel) })
	expect(ctx, "no response", batch, notifyq.IsAmbiguous, 1)
	wg.Wait()

	expect(ctx, "cancelled context", tr.newBatch(3), notifyq.IsNotSent, 0)
}

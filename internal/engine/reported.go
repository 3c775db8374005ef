package engine

import (
	"context"

	"github.com/google/uuid"
)

// unknown reports whether the provider may have accepted the job although the call failed.
func (o *outcome) unknown() bool {
	class := o.result.Class
	return (o.kind == retried || o.kind == finished) && (class == ClassAmbiguous || class == ClassTimeout || class == ClassPanic)
}

// applyReports turns an unknown outcome into a success if a report arrived during the call, so that the job is not
// dead-lettered first. If the lookup fails, the pre-send gate or the report's recheck settles the job.
func (r *recorder) applyReports(ctx context.Context, batch []outcome) {
	var ids []uuid.UUID
	for i := range batch {
		if batch[i].unknown() {
			ids = append(ids, batch[i].job.ID)
		}
	}
	if len(ids) == 0 || r.e.cfg.Evidence == nil {
		return
	}
	ctx, cancel := r.e.call(ctx)
	defer cancel()
	evidence, err := r.e.cfg.Evidence(ctx, ids)
	if err != nil {
		return
	}
	for i := range batch {
		if o := &batch[i]; o.unknown() && evidence[o.job.ID].Proven {
			o.kind, o.result = sent, Result{Class: ClassSent, ProviderID: evidence[o.job.ID].ProviderID}
		}
	}
}

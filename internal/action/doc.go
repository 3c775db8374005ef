// Package action has what all of the operators' features in internal/operate share: the tenant's scope, transactions, checks,
// cursors and warnings.
//
// A feature validates its arguments, and passes its change to [Perform]:
//
//	job, err := action.Perform(ctx, c, action.OwnTx, action.Action[notifyqtype.Job]{
//		Name: "cancel",
//		Op:   op,
//		Run:  func(q store.Querier) (notifyqtype.Job, error) { return cancelJob(ctx, c, q, id, op) },
//	})
//
// The statements of Run write the audit log, so that a change and its entry commit together.
package action

package console

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/mask"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/server/person"
)

var errErased = &pageError{
	status: http.StatusConflict,
	title:  "This job is already erased",
	Do:     "To erase the recipient's other jobs, select “Erase a recipient” on the Activity page.",
}

// erasePage is the form, the preview or the result of an erasure.
type erasePage struct {
	formData
	Who    string
	Scope  string
	Result *notifyq.Erased // nil until the recipient is known
	Done   bool
	Moved  bool // the tenant is in another database, but late reports may have left the address here

	// Users are the users who have the address. The erasure does not delete them.
	Users  []userRow
	tenant *string
}

func (s *site) eraseForm(req *request) error {
	req.render(http.StatusOK, "erase", "Erase a recipient", erasePage{})
	return nil
}

// eraseRecipient erases the recipient that the user entered.
func (s *site) eraseRecipient(req *request) error {
	form, err := req.formData()
	if err != nil {
		return err
	}

	params := notifyq.EraseParams{Recipient: form.text("Recipient"), Tenant: form.Get("Tenant")}
	page := erasePage{formData: form, Who: params.Recipient, Scope: "all tenants", tenant: nilIfEmpty(params.Tenant)}
	switch {
	case req.viewer.Tenant != nil:
		page.Scope = tenantScope(*req.viewer.Tenant)
	case params.Tenant != "":
		page.Scope = tenantScope(params.Tenant)
	}

	return req.erase(req.client, params, page)
}

// eraseJobRecipient erases a job's recipient within the job's tenant, without revealing the address.
func (s *site) eraseJobRecipient(req *request) error {
	form, err := req.formData()
	if err != nil {
		return err
	}

	id, err := req.jobID()
	if err != nil {
		return err
	}

	job, err := req.client.Get(req.ctx(), id)
	if err != nil {
		return err
	}
	if !job.ErasedAt.IsZero() {
		return errErased
	}

	page := erasePage{
		formData: form,
		Who:      maskedRecipient(job.Recipient),
		Scope:    tenantScope(job.Tenant),
		tenant:   &job.Tenant,
	}

	client := s.client.ForTenant(job.Tenant)
	if job.Tenant == "" && req.viewer.Tenant == nil && req.holdsAllJobs(client, job.Recipient) {
		client = s.client // also scrubs the reasons for pauses and other global operations
		page.Scope = "all tenants"
		page.tenant = nil
	}

	return req.erase(client, notifyq.EraseParams{Recipient: job.Recipient}, page)
}

// holdsAllJobs reports whether it is certain that no other tenant has jobs for the recipient.
func (req *request) holdsAllJobs(tenant *notifyq.Client, recipient string) bool {
	params := notifyq.EraseParams{Recipient: recipient, DryRun: true}
	options := core.Options{SkipCopies: true}

	// These trials must not add their warnings to the page.
	ctx, _ := req.client.WithWarnings(req.ctx())

	own, err := core.With(tenant, options).Erase(ctx, params)
	if err != nil {
		return false
	}

	all, err := core.With(req.client, options).Erase(ctx, params)
	if err != nil {
		return false
	}
	return own == all
}

const erasureTimeout = 15 * time.Minute

// erasureContext outlasts the page's timeout, because an erasure searches all unsent mail.
func (req *request) erasureContext() (context.Context, context.CancelFunc) {
	_ = http.NewResponseController(req.w).SetWriteDeadline(time.Now().Add(erasureTimeout)) // a host's writer may not support it
	return context.WithTimeout(context.WithoutCancel(req.ctx()), erasureTimeout)
}

func tenantScope(tenant string) string {
	if tenant == "" {
		return "jobs without a tenant"
	}
	return "tenant " + tenant
}

// erase shows a preview with the number of jobs, or erases them once the user has confirmed.
func (req *request) erase(client *notifyq.Client, params notifyq.EraseParams, page erasePage) error {
	title := "Erase this recipient?"
	page.Done = page.Has("confirmed")
	if page.Done {
		op, err := req.operation()
		if err != nil {
			return err
		}

		params.Operation = op
		title = "Recipient erased"
		defer req.shared.invalidate()
	}

	users, _, err := req.findUsers(page.tenant, person.ListParams{Search: params.Recipient})
	if err != nil {
		return err
	}
	page.Users = users

	params.DryRun = !page.Done
	maskUser := func(tenant, id string) string {
		return mask.Key(req.visibleUser(tenant, id), params.Recipient)
	}

	ctx := req.ctx()
	if page.Done {
		var cancel context.CancelFunc
		ctx, cancel = req.erasureContext()
		defer cancel()
	}

	options := core.Options{MaskUser: maskUser, AllTenants: req.viewer.Tenant == nil}
	erased, err := core.With(client, options).Erase(ctx, params)
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok && page.Has(invalid.Field) {
		page.Errors[invalid.Field] = invalid.Rule
		req.render(http.StatusBadRequest, "erase", "Erase a recipient", page)
		return nil
	}

	page.Moved = errors.Is(err, notifyq.ErrTenantMoved)
	if err != nil && !page.Moved {
		return err
	}

	status := http.StatusOK
	if page.Done && page.Moved {
		status = http.StatusConflict
	}
	if page.Done && (page.Moved || erased.InFlight > 0) {
		title = "The erasure is incomplete"
	}

	page.Result = &erased
	req.render(status, "erase", title, page)
	return nil
}

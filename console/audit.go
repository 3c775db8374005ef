package console

import (
	"cmp"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// actionLabels has a label for each known action of the audit log. counts is what the entry's Affected counts, if anything.
var actionLabels = map[string]struct{ text, counts string }{
	"cancel":                      {text: "Job cancelled"},
	"redrive":                     {text: "Job redriven"},
	"send_now":                    {text: "Job made due"},
	"cancel_many":                 {"Jobs cancelled in bulk", "job"},
	"redrive_many":                {"Jobs redriven in bulk", "job"},
	"cancel_items":                {"Scheduled inbox items cancelled", "item"},
	"reveal":                      {text: "Personal data revealed"},
	"erase":                       {"Recipient erased", "job"},
	"reveal_user":                 {text: "User revealed"},
	"export_user":                 {text: "User exported"},
	"pause":                       {text: "Channel paused"},
	"resume":                      {text: "Channel resumed"},
	"set_budget":                  {"Daily budget set", "job"},
	"delete_budget":               {text: "Daily budget deleted"},
	"pause_group":                 {text: "Group paused"},
	"resume_group":                {text: "Group resumed"},
	"cancel_group":                {text: "Group cancelled"},
	"pause_group_in_all_tenants":  {"Group paused everywhere", "tenant"},
	"resume_group_in_all_tenants": {"Group resumed everywhere", "tenant"},
	"cancel_group_in_all_tenants": {"Group cancelled everywhere", "tenant"},
	"create_key":                  {text: "API key created"},
	"rotate_key":                  {text: "API key rotated"},
	"revoke_key":                  {text: "API key revoked"},
	"set_senders":                 {text: "Allowed senders set"},
	"delete_senders":              {text: "Allowed senders deleted"},
	"set_category":                {text: "Category set"},
	"delete_category":             {text: "Category deleted"},
	"retract":                     {"Notices retracted", "notice"},
	"set_policy":                  {text: "Policy set"},
	"delete_policy":               {text: "Policy deleted"},
	"set_limits":                  {text: "Limits changed"},
	"pause_tenant":                {text: "Tenant paused"},
	"resume_tenant":               {text: "Tenant resumed"},
	"replay":                      {text: "History replayed after a restore"},

	"purge_tenant":          {text: "Tenant purge started"},
	"finish_purge":          {text: "Tenant purge finished"},
	"add_suppressions":      {"Suppressions added", "suppression"},
	"remove_suppressions":   {"Suppressions removed", "suppression"},
	"redrive_event":         {text: "Event redriven"},
	"redrive_events":        {"Events redriven in bulk", "event"},
	"enable_endpoint":       {text: "Operator endpoint enabled"},
	"create_webhook":        {text: "Webhook created"},
	"update_webhook":        {text: "Webhook updated"},
	"delete_webhook":        {text: "Webhook deleted"},
	"enable_webhook":        {text: "Webhook enabled"},
	"disable_webhook":       {text: "Webhook disabled"},
	"test_webhook":          {text: "Webhook tested"},
	"replay_webhook":        {text: "Webhook resent"},
	"rotate_webhook_secret": {text: "Webhook secret rotated"},
}

// actionLabel writes an action of a later release as words.
func actionLabel(action string) string {
	words := strings.ReplaceAll(action, "_", " ")
	return cmp.Or(actionLabels[action].text, strings.ToUpper(first(words))+words[len(first(words)):])
}

type auditRow struct{ notifyq.AuditEntry }

// Subject describes what the action applied to, except for a job or a group, which the page links to.
func (e auditRow) Subject() string {
	var parts []string
	add := func(kind, name string) {
		if name != "" {
			parts = append(parts, kind+" "+name)
		}
	}

	add("Channel", string(e.Channel))
	add("Category", e.Category)
	add("Endpoint", e.Endpoint)
	add("Key", e.KeyName)
	add("User", maskedReason(e.User))

	if e.EventID != uuid.Nil {
		add("Event", e.EventID.String())
	}

	if counts := actionLabels[e.Action].counts; counts != "" {
		parts = append(parts, count(e.Affected, counts))
	} else if e.Affected > 1 {
		parts = append(parts, number(e.Affected)+" affected")
	}

	return strings.Join(parts, ", ")
}

// Job returns the ID of the entry's job, or "".
func (e auditRow) Job() string {
	if e.JobID == uuid.Nil {
		return ""
	}
	return e.JobID.String()
}

type auditPage struct {
	*filter
	Entries []auditRow
	Next    string
	Paged   bool // newer entries may match
}

// Actions returns the choices of the action filter, ordered by label.
func (p auditPage) Actions() []string {
	actions := slices.AppendSeq([]string{p.Get("action")}, maps.Keys(actionLabels))
	for i := range p.Entries {
		actions = append(actions, p.Entries[i].Action)
	}
	slices.SortFunc(actions, func(a, b string) int { return cmp.Or(cmp.Compare(actionLabel(a), actionLabel(b)), cmp.Compare(a, b)) })
	return slices.DeleteFunc(slices.Compact(actions), func(action string) bool { return action == "" })
}

// Short reports whether the scan stopped before the page was full.
func (p auditPage) Short() bool { return p.Next != "" && len(p.Entries) < perPage }

// audit serves the audit log, newest first.
func (s *site) audit(req *request) error {
	query := req.r.URL.Query()
	page := auditPage{
		filter: &filter{formData: formData{url.Values{}, map[string]string{}}},
		Next:   query.Get("cursor"),
		Paged:  isLaterPage(query),
	}

	for _, name := range []string{"tenant", "action", "actor"} {
		if value := query.Get(name); value != "" {
			page.Set(name, value)
		}
	}

	err := page.load(req)
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok && page.Has(strings.ToLower(invalid.Field)) {
		page.Errors[strings.ToLower(invalid.Field)] = invalid.Field + " " + invalid.Rule + "."
	} else if err != nil {
		return err
	}

	for i := range page.Entries {
		e := &page.Entries[i]
		e.User = req.visibleUser(e.Tenant, e.User)
	}

	req.render(page.status(), "audit", "Audit log", page)
	return nil
}

// load fills the page that starts at Next. One call to AuditLog examines a limited number of entries.
func (p *auditPage) load(req *request) error {
	for started := time.Now(); ; {
		found, next, err := req.client.AuditLog(req.ctx(), notifyq.AuditParams{
			Tenant: p.Get("tenant"),
			Action: p.Get("action"),
			Actor:  p.Get("actor"),
			Limit:  perPage - len(p.Entries),
			Cursor: p.Next,
		})

		for i := range found {
			p.Entries = append(p.Entries, auditRow{found[i]})
		}

		p.Next = next
		if err != nil {
			return err
		}
		if !p.Short() || time.Since(started) >= longScan {
			return nil
		}
	}
}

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
	"cancel_many":                 {text: "Jobs cancelled in bulk", counts: "job"},
	"redrive_many":                {text: "Jobs redriven in bulk", counts: "job"},
	"cancel_items":                {text: "Scheduled inbox items cancelled", counts: "item"},
	"reveal":                      {text: "Personal data revealed"},
	"erase":                       {text: "Recipient erased", counts: "job"},
	"reveal_user":                 {text: "User revealed"},
	"export_user":                 {text: "User exported"},
	"pause":                       {text: "Channel paused"},
	"resume":                      {text: "Channel resumed"},
	"set_budget":                  {text: "Daily budget set", counts: "job"},
	"delete_budget":               {text: "Daily budget deleted"},
	"release_copy":                {text: "Copy of the database released"},
	"cancel_copy":                 {text: "Copy of the database cancelled"},
	"pause_group":                 {text: "Group paused"},
	"resume_group":                {text: "Group resumed"},
	"cancel_group":                {text: "Group cancelled"},
	"pause_group_in_all_tenants":  {text: "Group paused everywhere", counts: "tenant"},
	"resume_group_in_all_tenants": {text: "Group resumed everywhere", counts: "tenant"},
	"cancel_group_in_all_tenants": {text: "Group cancelled everywhere", counts: "tenant"},
	"create_key":                  {text: "API key created"},
	"rotate_key":                  {text: "API key rotated"},
	"revoke_key":                  {text: "API key revoked"},
	"set_senders":                 {text: "Allowed senders set"},
	"delete_senders":              {text: "Allowed senders deleted"},
	"set_category":                {text: "Category set"},
	"delete_category":             {text: "Category deleted"},
	"retract":                     {text: "Notices retracted", counts: "notice"},
	"retract_for_user":            {text: "Notices retracted for a user", counts: "notice"},
	"set_policy":                  {text: "Policy set"},
	"delete_policy":               {text: "Policy deleted"},
	"set_limits":                  {text: "Limits changed"},
	"pause_tenant":                {text: "Tenant paused"},
	"resume_tenant":               {text: "Tenant resumed"},
	"replay":                      {text: "History replayed after a restore"},

	"purge_tenant":          {text: "Tenant purge started"},
	"finish_purge":          {text: "Tenant purge finished"},
	"add_suppressions":      {text: "Suppressions added", counts: "suppression"},
	"remove_suppressions":   {text: "Suppressions removed", counts: "suppression"},
	"discard_event":         {text: "Event discarded"},
	"discard_events":        {text: "Events discarded in bulk", counts: "event"},
	"redrive_event":         {text: "Event redriven"},
	"redrive_events":        {text: "Events redriven in bulk", counts: "event"},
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

// actionLabel returns an action's label. An action of a later release is written as words.
func actionLabel(action string) string {
	if label, ok := actionLabels[action]; ok {
		return label.text
	}

	words := strings.ReplaceAll(action, "_", " ")
	initial := firstRune(words)
	return strings.ToUpper(initial) + words[len(initial):]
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
	add("Topic", e.Topic)
	add("Key", e.KeyName)
	add("User", maskedReason(e.User))

	if e.EventID != uuid.Nil {
		add("Event", e.EventID.String())
	}

	if counts := actionLabels[e.Action].counts; counts != "" {
		parts = append(parts, countNoun(e.Affected, counts))
	} else if e.Affected > 1 {
		parts = append(parts, formatNumber(e.Affected)+" affected")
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

	slices.SortFunc(actions, func(a, b string) int {
		return cmp.Or(cmp.Compare(actionLabel(a), actionLabel(b)), cmp.Compare(a, b))
	})
	return slices.DeleteFunc(slices.Compact(actions), func(action string) bool { return action == "" })
}

// Short reports whether the scan stopped before the page was full.
func (p auditPage) Short() bool { return p.Next != "" && len(p.Entries) < perPage }

// serveAudit serves the audit log, newest first.
func (s *site) serveAudit(req *request) error {
	query := req.r.URL.Query()
	page := auditPage{
		filter: &filter{formData: newFormData(url.Values{})},
		Next:   query.Get("cursor"),
		Paged:  isLaterPage(query),
	}

	for _, name := range []string{"tenant", "action", "actor"} {
		if value := query.Get(name); value != "" {
			page.Set(name, value)
		}
	}

	if err := page.load(req); err != nil {
		invalid, ok := errors.AsType[*notifyq.InvalidError](err)
		if !ok || !page.Has(strings.ToLower(invalid.Field)) {
			return err
		}

		page.Next = ""
		page.Errors[strings.ToLower(invalid.Field)] = invalid.Field + " " + invalid.Rule + "."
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
	started := time.Now()
	for {
		found, next, err := req.client.AuditLog(req.ctx(), notifyq.AuditParams{
			Tenant: p.Get("tenant"),
			Action: p.Get("action"),
			Actor:  p.Get("actor"),
			Limit:  perPage - len(p.Entries),
			Cursor: p.Next,
		})
		if err != nil {
			return err
		}

		for i := range found {
			p.Entries = append(p.Entries, auditRow{found[i]})
		}

		p.Next = next
		if !p.Short() || time.Since(started) >= longScan {
			return nil
		}
	}
}

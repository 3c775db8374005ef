// Package audittext puts the entries of the audit log into words, for the console, the CLI and the HTTP API.
package audittext

import (
	"maps"
	"slices"
	"strings"
)

type action struct {
	text      string
	counts    string // what the entry's Affected counts, if anything
	following string // names the count of the action's later rows, which are of another kind
}

var actions = map[string]action{
	"cancel":                      {text: "Job cancelled"},
	"redrive":                     {text: "Job redriven"},
	"send_now":                    {text: "Job made due"},
	"cancel_many":                 {text: "Jobs cancelled in bulk", counts: "job", following: "inboxItems"},
	"redrive_many":                {text: "Jobs redriven in bulk", counts: "job"},
	"start_redrive":               {text: "Redrive started", counts: "job", following: "redriven"},
	"pause_redrive":               {text: "Redrive paused"},
	"resume_redrive":              {text: "Redrive resumed"},
	"cancel_redrive":              {text: "Redrive cancelled"},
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
	"grant_keys":                  {text: "Role allowed to change keys"},
	"set_senders":                 {text: "Allowed senders set", counts: "sender"},
	"delete_senders":              {text: "Allowed senders deleted"},
	"set_category":                {text: "Category set"},
	"delete_category":             {text: "Category deleted"},
	"retract":                     {text: "Notices retracted", counts: "notice"},
	"retract_for_user":            {text: "Notices retracted for a user", counts: "notice"},
	"retry_requests":              {text: "Notice requests retried", counts: "request"},
	"discard_requests":            {text: "Notice requests discarded", counts: "request"},
	"stop_requests":               {text: "Notice requests stopped", counts: "request"},
	"set_policy":                  {text: "Policy set"},
	"delete_policy":               {text: "Policy deleted"},
	"set_limits":                  {text: "Limits changed"},
	"pause_tenant":                {text: "Tenant paused"},
	"resume_tenant":               {text: "Tenant resumed"},
	"replay":                      {text: "History replayed after a restore", counts: "event"},

	"purge_tenant":          {text: "Tenant purge started"},
	"move_tenant":           {text: "Tenant moved to another database"},
	"finish_purge":          {text: "Tenant purge finished"},
	"add_suppressions":      {text: "Suppressions added", counts: "suppression"},
	"remove_suppressions":   {text: "Suppressions removed", counts: "suppression"},
	"discard_event":         {text: "Event discarded"},
	"discard_events":        {text: "Events discarded in bulk", counts: "event"},
	"redrive_event":         {text: "Event redriven"},
	"redrive_events":        {text: "Events redriven in bulk", counts: "event"},
	"enable_endpoint":       {text: "Operator endpoint enabled", following: "redriven"},
	"create_webhook":        {text: "Webhook created"},
	"update_webhook":        {text: "Webhook updated"},
	"delete_webhook":        {text: "Webhook deleted"},
	"enable_webhook":        {text: "Webhook enabled"},
	"disable_webhook":       {text: "Webhook disabled"},
	"test_webhook":          {text: "Webhook tested"},
	"replay_webhook":        {text: "Webhook resent"},
	"reveal_webhook":        {text: "Webhook body revealed"},
	"rotate_webhook_secret": {text: "Webhook secret rotated"},
}

// Actions returns the names of the known actions, in order.
func Actions() []string { return slices.Sorted(maps.Keys(actions)) }

// Label returns an action in words, such as "Job cancelled". It also accepts an action of a later release.
func Label(name string) string {
	if known, ok := actions[name]; ok {
		return known.text
	}

	words := []rune(strings.ReplaceAll(name, "_", " "))
	if len(words) == 0 {
		return ""
	}
	return strings.ToUpper(string(words[0])) + string(words[1:])
}

// Counts returns the singular noun for what an action's entry counts, or "".
func Counts(name string) string { return actions[name].counts }

// WithFollowing adds the count of what followed from an action, such as the jobs that a redrive has requeued so far.
func (d Details) WithFollowing(name string, n int) Details {
	if actions[name].following == "" {
		return d
	}
	return d.WithCount(actions[name].following, n)
}

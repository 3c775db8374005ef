package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	keyExpiryNotice = 14 * 24 * time.Hour
	maxKeyReminders = 20
	largeHistory    = 1_000_000 // rows

	maxNamedEndpoints = 3
)

func (s *snapshot) reminders() []notifyqtype.Reminder {
	return slices.Concat(s.keyReminders(), s.endpointReminders(), s.retentionReminders())
}

// endpointReminders tells the operator of tenants' endpoints that relays have disabled. It is no problem, because only the tenant can
// repair its endpoint, and may never do so.
func (s *snapshot) endpointReminders() []notifyqtype.Reminder {
	disabled := s.disabledEndpoints
	if disabled.Count == 0 {
		return nil
	}

	var names []string
	for _, endpoint := range disabled.Latest {
		owner := "the default tenant"
		if endpoint.Tenant != "" {
			owner = "tenant " + endpoint.Tenant
		}
		names = append(names, endpoint.Name+" of "+owner)
	}

	list := strings.Join(names, ", ")
	if more := disabled.Count - len(names); more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}

	return []notifyqtype.Reminder{{
		Code: "tenant_endpoint_disabled",
		Text: "Relays have disabled " + countNoun(disabled.Count, "webhook endpoint") + " in the last seven days: " + list + ".",
		Do:   "Tell the tenants, so that they repair and enable their endpoints. The event " + notifyqtype.TopicEndpointDisabled + " can automate that.",
	}}
}

func (s *snapshot) keyReminders() []notifyqtype.Reminder {
	var all []notifyqtype.Reminder
	for _, k := range s.upkeep.ExpiringKeys {
		expires := " expires at " + k.ExpiresAt.UTC().Format("2006-01-02 15:04 MST") + "."
		r := notifyqtype.Reminder{
			Code: "key_expiring",
			Text: "API key " + k.Name + expires,
			Do:   "Replace it with: notifyq-api keys rotate " + k.Name,
		}
		if s.tenant != nil { // a key's name is an actor, which tenants do not see
			r.Text = "One of your API keys" + expires
			r.Do = contactOperator.Do
		}

		all = append(all, r)
	}
	return all
}

func (s *snapshot) retentionReminders() []notifyqtype.Reminder {
	if !slices.ContainsFunc(s.processes, func(p store.Process) bool { return p.Role == store.RoleWorker }) {
		return nil // the retention periods are unknown, as they always are to a tenant
	}

	histories := []struct {
		rows    int
		what    string
		setting string
		field   string
	}{
		{s.upkeep.Jobs, "finished jobs", "RETENTION_DAYS", "Retention"},
		{s.upkeep.Events, "events", "EVENT_RETENTION_DAYS", "EventRetention"},
		{s.upkeep.AuditEntries, "audit entries", "AUDIT_RETENTION_DAYS", "AuditRetention"},
	}

	var all []notifyqtype.Reminder
	for _, history := range histories {
		mayDelete := func(p store.Process) bool { return p.Settings == nil || hasSetting(p, history.setting) }
		if history.rows < largeHistory || slices.ContainsFunc(s.processes, mayDelete) {
			continue
		}

		millions := float64(history.rows) / 1e6
		text := fmt.Sprintf("About %.1f million %s are stored, and no worker deletes them.", millions, history.what)
		if s.schemaBytes > 0 {
			text += " The whole schema takes " + formatSize(s.schemaBytes) + "."
		}

		all = append(all, notifyqtype.Reminder{
			Code: "no_retention",
			Text: text,
			Do:   "Set " + history.setting + " (" + history.field + " in Go).",
		})
	}

	return all
}

func formatSize(bytes int64) string {
	if bytes < 1e9 {
		return fmt.Sprintf("%.1f MB", float64(bytes)/1e6)
	}
	return fmt.Sprintf("%.1f GB", float64(bytes)/1e9)
}

func hasSetting(p store.Process, name string) bool {
	return slices.ContainsFunc(p.Settings, func(s registration.Setting) bool { return s.Name == name })
}

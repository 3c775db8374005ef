package settings

import (
	"cmp"
	"fmt"
	"io"
	"slices"
)

// commonSettings has the settings that are enough to start each binary. Their descriptions fit on one line.
var commonSettings = map[Role][]struct{ name, meaning string }{
	RoleAPI: {
		{"DATABASE_URL", "PostgreSQL connection string (required)"},
		{"HOST", "address to listen on"},
		{"PORT", "port to listen on"},
		{"API_KEYS", "API keys; required unless keys create has stored one"},
		{"CHANNELS", "channels that the API accepts"},
		{"PUBLIC_URL", "the API's public URL, for unsubscribe links"},
		{"TEMPLATES_DIR", "directory of templates"},
		{"CATEGORIES_FILE", "JSON file of categories and their policies"},
		{"USERS", "store users, preferences and inboxes"},
	},
	RoleWorker: {
		{"DATABASE_URL", "PostgreSQL connection string (required)"},
		{"PROVIDER", "smtp, http, mock or a vendor, such as ses (required)"},
		{"SMTP_URL", "SMTP server and credentials, with PROVIDER=smtp"},
		{"SMTP_FROM", "sender address, with PROVIDER=smtp"},
		{"CHANNELS", "channels that the worker serves"},
		{"OUTBOX_BROKER_URL", "Kafka, RabbitMQ, NATS, SQS or SNS for events; it makes PROVIDER optional"},
		{"PORT", "port for health checks and metrics"},
		{"PUBLIC_URL", "the same as for notifyq-api"},
		{"TEMPLATES_DIR", "the same as for notifyq-api"},
		{"USERS", "the same as for notifyq-api"},
	},
}

// CommonHelp prints the settings that are enough to start the role's binary.
func CommonHelp(w io.Writer, role Role) {
	rows := table(&Settings{})
	for _, c := range commonSettings[role] {
		i := slices.IndexFunc(rows, func(s setting) bool { return s.name == c.name })
		row := &rows[i]
		if row.defaultText != "" {
			c.meaning += " (default " + row.defaultText + ")"
		}
		_, _ = fmt.Fprintf(w, "  %-17s  %s\n", c.name, c.meaning)
	}
}

// Help prints every environment variable with its default, the binary that reads it, its description and allowed values.
func Help(w io.Writer) {
	rows := allRows()

	var nameWidth, fallbackWidth int
	for i := range rows {
		nameWidth = max(nameWidth, len(rows[i].name))
		fallbackWidth = max(fallbackWidth, len(rows[i].defaultText))
	}

	group := ""
	for i := range rows {
		row := &rows[i]
		if row.group != group {
			group = row.group
			_, _ = fmt.Fprintf(w, "\n%s\n", group)
		}

		fallback := cmp.Or(row.defaultText, "-")
		_, _ = fmt.Fprintf(w, "  %-*s  %-*s  %-6s  %s (%s)\n",
			nameWidth, row.name, fallbackWidth, fallback, row.readers(), row.description(), row.form)
	}
}

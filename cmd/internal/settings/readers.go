package settings

import (
	"slices"
	"strings"

	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

// bothRoles is the reader of a setting that each binary uses.
const bothRoles Role = ""

// Binary returns the name of the role's program.
func (r Role) Binary() string { return "notifyq-" + string(r) }

// groupReaders has the binary that reads a group's settings, unless readBy says otherwise. The providers' own groups
// belong to the worker.
var groupReaders = map[string]Role{
	groupWorker:        RoleWorker,
	groupWebhook:       RoleWorker,
	groupBroker:        RoleWorker,
	groupRetention:     RoleWorker,
	groupReportSources: RoleAPI,
}

// readBy overrides the reader of the setting's group.
func (s setting) readBy(r Role) setting {
	s.readerOverride = &r
	return s
}

// reader returns the only binary that uses the setting, or bothRoles.
func (s *setting) reader() Role {
	switch {
	case s.readerOverride != nil:
		return *s.readerOverride
	case s.belongsToProvider():
		return RoleWorker
	}
	return groupReaders[s.group]
}

// readers names the reader in the help and the reference.
func (s *setting) readers() string {
	if s.reader() == bothRoles {
		return "both"
	}
	return string(s.reader())
}

// Ignored lists the settings that only the other binary reads.
type Ignored struct {
	Names  []string
	Reader Role

	// Shared means that the environment seems to serve both binaries, because it has the other binary's credentials.
	// That binary reports their absence itself, so they are not in Names.
	Shared bool
}

// IgnoredBy returns the variables in environ that have no effect on the role's binary. It omits those that have their
// default value. s is the result of Load.
func (s Settings) IgnoredBy(role Role, environ []string) Ignored {
	given := parseEnviron(environ)

	rows := table(&s)
	perChannel, _ := channelRows(&s, rows)
	usedVendors := vendorRows(vendors.Values{}, func(vendor string) bool { return s.NamedBy(vendor) != "" })
	rows = slices.Concat(rows, perChannel, allowedRows(&s, s.Channels...), usedVendors)

	var ignored Ignored
	for _, row := range rows {
		text := given[row.name]
		if row.secret && text == "" {
			text = given[row.name+fileSuffix]
		}

		reader := row.reader()
		isRead := reader == bothRoles || reader == role || s.readForUsers(row.name) || s.readForNotices(row.name)
		if text == "" || isRead || strings.HasPrefix(row.name, "AWS_") {
			continue
		}

		switch {
		case row.name == "API_KEYS", row.secret && row.belongsToProvider():
			ignored.Shared = true
		case !row.isDefault(text):
			ignored.Names = append(ignored.Names, row.name)
			ignored.Reader = reader
		}
	}

	return ignored
}

package console

import (
	"slices"
	"strings"
)

// navLink is a page in the navigation.
type navLink struct {
	Text    string
	Path    string
	Current string // the value of aria-current, or ""
}

// navGroup is a tab of the navigation. It has at least one page for every viewer, and leads to the first.
type navGroup struct {
	Text    string
	Pages   []navLink
	Current bool
}

// navigation returns the pages that the viewer may see, in groups.
func (req *request) navigation() []navGroup {
	path := strings.TrimPrefix(req.r.URL.Path, "/")
	section, _, _ := strings.Cut(path, "/")

	// A link is also current in the other sections that belong to its page.
	link := func(text, to string, sections ...string) navLink {
		l := navLink{Text: text, Path: to}
		if path == to {
			l.Current = "page"
		} else if section == to || slices.Contains(sections, section) {
			l.Current = "true"
		}
		return l
	}

	jobs := []navLink{
		link("Activity", "activity", "find", "jobs", "erase"),
		link("Failures", "failures", "redrives"),
		link("Groups", "groups"),
	}

	recipients := []navLink{link("Suppressions", "suppressions")}
	if req.directory() != nil {
		recipients = slices.Insert(recipients, 0, link("Users", "users"))
	}

	delivery := []navLink{link("Deliverability", "deliverability"), link("Policies", "policies")}
	administration := []navLink{link("Usage", "tenants"), link("Webhooks", "webhooks"), link("Audit log", "audit")}
	if req.viewer.Tenant == nil {
		delivery = slices.Insert(delivery, 1, link("Channels", "channels"))
		administration = []navLink{
			link("Tenants", "tenants"),
			link("Webhooks", "receivers", "webhooks"),
			link("Audit log", "audit"),
		}
	}

	group := func(text string, pages []navLink) navGroup {
		current := slices.ContainsFunc(pages, func(l navLink) bool { return l.Current != "" })
		return navGroup{Text: text, Pages: pages, Current: current}
	}
	return []navGroup{
		group("Jobs", jobs),
		group("Recipients", recipients),
		group("Delivery", delivery),
		group("Administration", administration),
	}
}

package settings

import (
	"errors"

	"github.com/notifyq/notifyq/internal/base/brand"
)

func portalRows(s *Settings) []setting {
	return group(
		groupPortal,
		row("PORTAL_APP_URL", "", brandValue(&s.Portal, &s.Portal.URL, "such as https://app.example.com/settings"),
			"your application's URL; turns on the customers' portal at /portal, which links to it, and which only its origin may frame").readBy(RoleAPI),
		row("PORTAL_LOGO_URL", "", brandValue(&s.Portal, &s.Portal.LogoURL, "such as https://example.com/logo.png"),
			"logo in the portal's header").readBy(RoleAPI),
		row("PORTAL_COLOR", "", brandValue(&s.Portal, &s.Portal.Color, "such as 1a56db"),
			"color of the portal's buttons and links").readBy(RoleAPI),
	)
}

// brandValue reads a field of b, whose other fields are valid.
func brandValue(b *brand.Brand, field *string, form string) value {
	return value{
		form: form,
		read: func(given string) error {
			*field = given
			if _, _, rule := b.Check(); rule != "" {
				*field = ""
				return errors.New(rule)
			}
			return nil
		},
		show: func() string { return *field },
	}
}

// checkPortal decides whether the portal is on. -dev needs no application, and has its own URL.
func (c *checker) checkPortal() {
	s := c.settings
	if !c.opts.servesAPI() || !c.valid("PORTAL_APP_URL") {
		return
	}

	s.HasPortal = s.Portal.URL != "" || (c.opts.Dev && len(s.TenantWebhookTopics) > 0)
	if !s.HasPortal {
		c.requireIf(s.Portal != brand.Brand{}, "PORTAL_APP_URL", "is required with PORTAL_LOGO_URL and PORTAL_COLOR")
		return
	}

	c.requireIf(true, "TENANT_WEBHOOK_TOPICS", "is required with PORTAL_APP_URL; list the topics that customers can select")
	c.requireIf(!c.opts.Dev, "PUBLIC_URL", "is required with PORTAL_APP_URL, because the portal's links start with it")
	c.requireIf(!c.opts.Dev, "PUBLIC_NAME", "is required with PORTAL_APP_URL; it is the name that the portal shows")

	if len(s.SenderNames) > 0 && s.SenderNames[""] == "" {
		c.addProblem("PUBLIC_NAME", "must have a name without a tenant, which the portal shows")
	}
}

package templates

import (
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/wire/maillink"
)

const relativeLinkRule = "which leads nowhere in a mail; start it with https://"

// completeBrand stands for what Config.Brand may return.
var completeBrand = brand.Brand{
	Name:    "Example",
	URL:     "https://example.com",
	LogoURL: "https://example.com/logo.png",
	Color:   "#1a56db",
	Footer:  "Example",
}

func (m members) relativeLinks() []string {
	return maillink.Relative(stringOf(m["html"]), noLink, unfilledLink)
}

func (m members) hasRelativeLink() bool { return len(m.relativeLinks()) > 0 }

// linkWarning returns the warning for a job that has a relative link at scheduling, or "". It quotes no link, which may be secret.
func (j *job) linkWarning(f *file, v *view, alone, digest members) string {
	if !alone.hasRelativeLink() && !digest.hasRelativeLink() {
		return ""
	}

	// In {{.Brand.URL}}/settings, the function may supply what the file lacks.
	if j.hasBrandFunc {
		original := *j
		j.findBrand = fixedBrand(completeBrand)
		d, err := j.runFile(f, f.parts, v, lengths{})
		*j = original // the trial must leave no note

		if err == nil && alone.hasRelativeLink() && !d.hasRelativeLink() {
			return ""
		}
	}
	return "The template " + f.path + " has a relative link, " + relativeLinkRule + "."
}

package brand

import (
	"encoding/json"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/textfile"
)

// FileName is the path of the brand file in the templates directory.
const FileName = "notifyq-brand.json"

const (
	maxFileBytes = 10 << 20
	// maxProblems keeps a generated file with one mistake for each tenant from flooding the log.
	maxProblems = 100
)

// File is the content of the brand file. The zero value has only empty brands.
type File struct {
	own       Brand
	tenants   map[string]Brand
	logoNotes []string
	skipped   bool
}

// IsSkipped reports whether the file is so broken that none of it applies.
func (f File) IsSkipped() bool { return f.skipped }

// For returns the tenant's entry, or else the application's brand. It never merges them, because a customer's mail would then show
// the application's logo.
func (f File) For(tenant string) Brand {
	if b, listed := f.tenants[tenant]; listed {
		return b
	}
	return f.own
}

// LogoNotes describes the logos whose extensions name a format that is unsuitable for mail.
func (f File) LogoNotes() []string { return f.logoNotes }

func logoNote(link string) string {
	u, err := url.Parse(link)
	if err != nil {
		return ""
	}

	switch strings.ToLower(path.Ext(u.Path)) {
	case ".svg", ".svgz":
		return "is an SVG image, which Gmail does not show; use PNG or JPEG"
	case ".webp":
		return "is a WebP image, which some mail clients do not show; use PNG or JPEG"
	case ".avif", ".heic", ".heif", ".jxl", ".tif", ".tiff":
		return "has a format that some mail clients do not show; use PNG or JPEG"
	}
	return ""
}

// Parse reads a brand file, and skips what is invalid. Each problem starts with the file's name and a colon.
func Parse(source []byte) (f File, problems []string) {
	if len(source) == 0 {
		return File{skipped: true}, []string{FileName + ": is empty or cannot be read"}
	}
	if len(source) > maxFileBytes {
		return File{skipped: true}, []string{FileName + ": must be at most 10 MiB"}
	}

	object, err := textfile.Object(FileName, source)
	if err != nil {
		return File{skipped: true}, []string{err.Error()}
	}

	p := &parser{text: object, tenants: map[string]Brand{}}
	own := p.readBrand("", object)
	if p.lostTenants { // they would get the application's brand
		return File{skipped: true}, p.problems
	}
	return File{own: withoutPlaceholders(own), tenants: p.tenants, logoNotes: p.logoNotes}, p.problems
}

// withoutPlaceholders removes the invented company that "notifyq templates init" used to write. Applications own that file, so
// no upgrade changes it. The name alone may be a real one.
func withoutPlaceholders(b Brand) Brand {
	if b.Footer != "Example Inc., 1 Main Street, Springfield" {
		return b
	}

	b.Footer = ""
	if b.Name == "Example" {
		b.Name = ""
	}
	return b
}

type parser struct {
	text        []byte
	tenants     map[string]Brand
	lostTenants bool
	problems    []string
	logoNotes   []string
}

func (p *parser) report(path string, value []byte, rule string) {
	p.problems = p.appendProblem(p.problems, path, value, rule)
}

func (p *parser) appendProblem(problems []string, path string, value []byte, rule string) []string {
	if len(problems) == maxProblems {
		return problems
	}
	return append(problems, fmt.Sprintf("%s:%d: %.200q %s", FileName, textfile.Line(p.text, value), path, rule))
}

// readBrand reads the object whose members' paths start with prefix. That is empty for the whole file.
func (p *parser) readBrand(prefix string, object []byte) Brand {
	var b Brand
	fields := b.fields()
	seen := map[int]bool{}

	for name, value := range textfile.Members(object) {
		i := slices.IndexFunc(fields, func(f field) bool { return strings.EqualFold(f.member, name) })
		switch {
		case prefix == "" && strings.EqualFold(name, "tenants"):
			p.readTenants(value)
		case prefix == "" && name == "$schema":
			// Editors add it.
		case i < 0:
			p.report(prefix+name, value, "is unknown; a brand has name, url, logoUrl, color and footer, and the file also has tenants")
		case seen[i]:
			*fields[i].value = ""
			p.report(prefix+name, value, "is given twice")
		default:
			seen[i] = true
			p.readField(prefix+name, fields[i], value)
		}
	}
	return b
}

func (p *parser) readField(path string, f field, value []byte) {
	var text string
	if err := json.Unmarshal(value, &text); err != nil {
		p.report(path, value, "must be a string")
		return
	}
	if rule := f.set(text); rule != "" {
		p.report(path, value, rule)
		return
	}

	if f.member == "logoUrl" {
		if note := logoNote(*f.value); note != "" {
			p.logoNotes = p.appendProblem(p.logoNotes, path, value, note)
		}
	}
}

func (p *parser) readTenants(object []byte) {
	if string(object) == "null" || string(object) == "[]" { // PHP encodes an empty map as []
		return
	}
	if object[0] != '{' {
		p.report("tenants", object, "must be an object with a brand for each tenant, so the file is skipped")
		p.lostTenants = true
		return
	}

	for tenant, value := range textfile.Members(object) {
		path := "tenants." + tenant
		_, repeated := p.tenants[tenant]

		switch {
		case tenant == "" || tenant != strings.TrimSpace(tenant):
			p.report(path, value, "must be a tenant's name, without surrounding spaces")
		case repeated: // one of the entries is probably another customer's
			p.tenants[tenant] = Brand{}
			p.report(path, value, "is given twice, so its brand is empty")
		case value[0] != '{':
			p.tenants[tenant] = Brand{}
			p.report(path, value, "must be an object")
		default:
			p.tenants[tenant] = p.readBrand(path+".", value)
		}
	}
}

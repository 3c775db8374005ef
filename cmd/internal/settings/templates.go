package settings

import (
	"embed"
	"os"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/templates"
)

// Templates returns the configuration of the templates in TEMPLATES_DIR, which must be set.
func (s Settings) Templates() templates.Config {
	return templates.Config{FS: os.DirFS(s.TemplatesDir), Locale: s.TemplatesLocale, URLSchemes: s.TemplatesURLSchemes}
}

func templatesLocale(into *string) value {
	return value{"a language tag, such as de-CH", func(given string) error {
		*into = given
		return checkTemplates(templates.Config{Locale: given})
	}, func() string { return *into }}
}

func urlSchemes(into *[]string) value {
	return value{"comma-separated schemes, such as shop,whatsapp", func(given string) error {
		*into = slices.Sorted(strings.FieldsSeq(strings.ReplaceAll(strings.ToLower(given), ",", " ")))
		return checkTemplates(templates.Config{URLSchemes: *into})
	}, func() string { return commas(*into) }}
}

// checkTemplates validates cfg without reading a file.
func checkTemplates(cfg templates.Config) error {
	cfg.FS = embed.FS{}
	cfg.Reload = true
	if _, err := templates.New(cfg); err != nil {
		return ruleOf(err)
	}
	return nil
}

func (c *checker) checkTemplatesDir() {
	for _, name := range []string{"TEMPLATES_LOCALE", "TEMPLATES_URL_SCHEMES"} {
		if c.given[name] != "" && c.given["TEMPLATES_DIR"] == "" {
			c.s.Warnings = append(c.s.Warnings, name+" is ignored because TEMPLATES_DIR is not set")
		}
	}
}

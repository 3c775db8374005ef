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
	return value{
		form: "a language tag, such as de-CH",
		read: func(given string) error {
			*into = given
			return checkTemplates(templates.Config{Locale: given})
		},
		show: func() string { return *into },
	}
}

func urlSchemes(into *[]string) value {
	return value{
		form: "comma-separated schemes, such as shop,whatsapp",
		read: func(given string) error {
			*into = slices.Sorted(strings.FieldsSeq(strings.ReplaceAll(strings.ToLower(given), ",", " ")))
			return checkTemplates(templates.Config{URLSchemes: *into})
		},
		show: func() string { return joinCommas(*into) },
	}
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
			c.warn(name + " is ignored because TEMPLATES_DIR is not set")
		}
	}
}

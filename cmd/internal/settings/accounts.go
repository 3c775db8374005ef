package settings

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

// account is a provider with a label, such as eu_ses. Its settings have the label as a prefix, as in EU_SES_REGION.
type account struct {
	name     string
	selector string // the setting that names it
}

var accountForm = regexp.MustCompile(`^[a-z][a-z0-9]{0,31}_[a-z]+$`)

// KindOf returns a provider's name without its label.
func KindOf(name string) string { return name[strings.LastIndexByte(name, '_')+1:] }

func isLabelled(name string) bool { return KindOf(name) != name }

func checkProviderName(name string) error {
	switch {
	case !slices.Contains(providerNames(), KindOf(name)):
		return errors.New("must be " + oneOf(providerNames()) + ", with an optional label, as in backup_resend")
	case !isLabelled(name):
		return nil
	case KindOf(name) == ProviderMock:
		return errors.New("must not give mock a label")
	case !accountForm.MatchString(name):
		return errors.New("must have a label of 1 to 32 letters and digits that starts with a letter")
	}
	return nil
}

// Account returns the settings from which the named provider is built.
func (s Settings) Account(name string) Settings {
	if own := s.accounts[name]; own != nil {
		return *own
	}
	return s
}

func (a *account) namedBy(kind string) string {
	if kind != KindOf(a.name) {
		return ""
	}
	return a.selector + "=" + a.name
}

// envName returns the name of a setting in the environment.
func (c *checker) envName(setting string) string {
	if c.account == nil {
		return setting
	}
	label, _, _ := strings.Cut(c.account.name, "_")
	return strings.ToUpper(label) + "_" + setting
}

// readAccounts reads every labelled account once, and returns the accounts' settings.
func (c *checker) readAccounts() []setting {
	var rows []setting
	for _, channel := range c.settings.Channels {
		for _, name := range c.settings.ProvidersOf(channel) {
			if isLabelled(name) && c.settings.accounts[name] == nil {
				a := &account{name: name, selector: c.settings.selector(channel, name)}
				rows = append(rows, c.readAccount(a)...)
			}
		}
	}
	return rows
}

// readAccount applies a provider's usual rules to the account's variables. The account starts with only the shared
// settings, so that it cannot inherit another account's credentials.
func (c *checker) readAccount(acct *account) []setting {
	shared := c.settings
	kind := KindOf(acct.name)
	own := &Settings{
		EmailSenders:      shared.EmailSenders,
		RecipientCountry:  shared.RecipientCountry,
		ProxyURL:          shared.ProxyURL,
		NoProxy:           shared.NoProxy,
		BlockCIDRs:        shared.BlockCIDRs,
		WorkerConcurrency: shared.WorkerConcurrency,
		Vendors:           vendors.Values{},
		PublicURL:         shared.PublicURL,
		Reports:           shared.Reports,
	}

	if shared.accounts == nil {
		shared.accounts = make(map[string]*Settings)
	}
	shared.accounts[acct.name] = own

	rows := slices.DeleteFunc(providerRows(own), func(row setting) bool { return row.group != groupOf(kind) })
	rows = append(rows, vendorRows(own.Vendors, func(vendor string) bool { return vendor == kind })...)

	sub := &checker{
		settings: own,
		opts:     c.opts,
		account:  acct,
		given:    map[string]string{},
		invalid:  map[string]bool{},
		missing:  map[string]bool{},
	}

	// The account's checker sees EU_SES_REGION as SES_REGION.
	prefixed := slices.Clone(rows)
	for i := range rows {
		prefixed[i].name = sub.envName(rows[i].name)
		for _, suffix := range []string{"", fileSuffix} {
			if text, set := c.given[prefixed[i].name+suffix]; set {
				sub.given[rows[i].name+suffix] = text
			}
		}
	}

	if c.opts.delivers() {
		sub.read(rows)
		sub.checkProvider()
		sub.checkVendors()
		c.problems = append(c.problems, sub.problems...)
		shared.Warnings = append(shared.Warnings, own.Warnings...)
		shared.extraAttrs = append(shared.extraAttrs, logAttrs(prefixed)...)
	}
	return prefixed
}

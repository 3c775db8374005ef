// Package vendors lists the vendors that PROVIDER accepts. The entries of All drive validation, the help and the
// settings reference.
package vendors

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
)

// Vendor is a service and the provider for it.
type Vendor struct {
	// Name is the value for PROVIDER, in lower-case letters.
	Name string

	// Channel is the channel that PROVIDER=name serves. Custom channels can select the vendor individually.
	Channel notifyq.Channel

	Settings []Setting

	// Payload validates a payload for the provider. It needs no settings.
	Payload func(payload json.RawMessage) error

	// Recipient optionally converts a recipient. Email addresses and phone numbers have shared conversions instead.
	Recipient func(recipient string) (string, error)

	// Notification optionally applies the provider's remaining rules.
	Notification func(n notifyq.Notification) error

	// New builds the provider from its settings. Errors must omit values, because an InvalidError's rule is printed.
	New func(set Values, env Env) (notifyq.Provider, error)
}

// Env holds the configuration that vendors share. The zero value selects the defaults.
type Env struct {
	Transport http.RoundTripper

	// BlockCIDRs is for the vendors whose URLs come from recipients.
	BlockCIDRs []netip.Prefix

	// Senders holds the allow-lists of the email vendors.
	Senders *message.Senders

	// TwilioStatusURL is the default for TWILIO_STATUS_URL.
	TwilioStatusURL string
}

// Setting is one environment variable. Vendors that share it have the same Setting.
type Setting struct {
	Name    string
	Meaning string

	// Example is shown in the help. Unless Sample is set, it must be valid, because it is used to validate the other
	// settings.
	Example string

	// Sample generates a valid value that cannot be shown, such as a private key. It should cache its result.
	Sample func() string

	Optional bool
	Secret   bool

	// Requires names an optional setting that must be set if this one is.
	Requires string

	// Open optionally converts the raw value for New, for example by reading a file.
	Open func(given string) (string, error)

	// Check adds validation that New does not perform. Its error must omit the value.
	Check func(value string) error
}

// Valid is a value that New accepts.
func (s Setting) Valid() string {
	if s.Sample != nil {
		return s.Sample()
	}
	return s.Example
}

// Values are settings by name.
type Values map[string]string

// Find is the vendor of that name, or nil.
func Find(name string) *Vendor {
	all := catalog()
	i := slices.IndexFunc(all, func(v Vendor) bool { return v.Name == name })
	if i < 0 {
		return nil
	}
	return new(all[i])
}

// Read converts and validates one setting, independently of the others.
func (v *Vendor) Read(s Setting, given string) (string, error) {
	// Non-secret values are logged at startup.
	if !s.Secret && strings.ContainsFunc(given, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return "", errors.New("must be printable and on one line")
	}

	value := given
	var err error
	if s.Open != nil {
		value, err = s.Open(given)
		if err != nil {
			return "", err
		}
	}

	if s.Check != nil {
		if err := s.Check(value); err != nil {
			return "", err
		}
	}

	// Build the provider with valid examples for its other settings, so that an error must concern this one. That includes
	// its URL, whose default may come from the environment.
	trial := Values{s.Name: value}
	for _, other := range v.Settings {
		isNeeded := !other.Optional || other.Name == urlSetting(v.Name)
		if isNeeded && other.Name != s.Name {
			trial[other.Name] = other.Valid()
		}
	}

	if _, err := v.New(trial, Env{}); err != nil {
		return "", Rule(err)
	}
	return value, nil
}

// SettingAtFault returns the URL setting if an error from New concerns it, and otherwise "". Read finds all other faults, but
// not that the environment makes this setting necessary.
func (v *Vendor) SettingAtFault(err error) string {
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok && invalid.Field == v.Name+" URL" {
		return urlSetting(v.Name)
	}
	return ""
}

// Rule returns the violated rule without the Config field name, which differs from the environment variable's.
func Rule(err error) error {
	var invalid *notifyq.InvalidError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &invalid):
		return errors.New(invalid.Rule)
	default:
		return errors.New("is not valid") // the error might hold the value
	}
}

// testValues are the values with which a vendor accepts a message and discards it.
var testValues = Values{"POSTMARK_TOKEN": "POSTMARK_API_TEST", "TWILIO_FROM": "+15005550006"}

// Warnings describes the settings of a provider, such as twilio or eu_twilio, that have a test value.
func (v *Vendor) Warnings(provider string, set Values) []string {
	const text = " is the vendor's test value, with which nothing is delivered; use your account's own"

	var found []string
	for _, s := range v.Settings {
		if value := set[s.Name]; value != "" && value == testValues[s.Name] {
			found = append(found, withLabelPrefix(provider, s.Name+text))
		}
	}
	return found
}

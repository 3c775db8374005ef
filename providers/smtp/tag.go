package smtp

import (
	"maps"
	"net/textproto"
	"strings"
)

// withJobTag adds the header that makes a vendor's SMTP relay return the job's ID in its webhooks. Other servers would
// only pass it on to the recipient. A header of the same name in the payload takes precedence.
func withJobTag(headers map[string]string, host, key string) map[string]string {
	host = strings.TrimSuffix(strings.ToLower(host), ".")

	var name, value string
	switch {
	case strings.HasPrefix(host, "email-smtp") && strings.HasSuffix(host, ".amazonaws.com"):
		name = "X-SES-MESSAGE-TAGS"
		value = "notifyq=" + key
	case strings.HasSuffix(host, ".postmarkapp.com"):
		name = "X-PM-Metadata-notifyq"
		value = key
	case strings.HasSuffix(host, ".mailgun.org"):
		name = "X-Mailgun-Variables"
		value = `{"notifyq":"` + key + `"}`
	case strings.HasSuffix(host, ".sendgrid.net"):
		name = "X-SMTPAPI"
		value = `{"unique_args":{"notifyq":"` + key + `"}}`
	}

	if name == "" || headers[textproto.CanonicalMIMEHeaderKey(name)] != "" {
		return headers
	}

	tagged := map[string]string{name: value}
	maps.Copy(tagged, headers)
	return tagged
}

// Package baseurl validates the URL under which a service is reachable from the internet, and host names.
package baseurl

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// MaxBytes keeps links within the line length of an email header.
const MaxBytes = 300

const maxHostnameBytes = 253

var errMalformed = errors.New("must be an ASCII URL such as https://notify.example.com, without credentials, a query or a fragment")

// Parse returns the URL without trailing slashes. The result needs no escaping in a header, in HTML or in JSON. Errors
// state the rule and never contain the value.
func Parse(text string) (string, error) {
	if len(text) > MaxBytes {
		return "", fmt.Errorf("must be at most %d bytes", MaxBytes)
	}

	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~:/[]%"
	if strings.Trim(text, allowed) != "" {
		return "", errMalformed
	}

	u, err := url.Parse(text)
	if err != nil {
		return "", errMalformed
	}
	if (u.Scheme != "https" && u.Scheme != "http") || u.Hostname() == "" {
		return "", errMalformed
	}
	if port := u.Port(); port != "" {
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return "", errMalformed
		}
	}

	normalized := u.Scheme + text[len(u.Scheme):] // the parsed scheme is in lower case
	return strings.TrimRight(normalized, "/"), nil
}

// IsHostname accepts more than DNS does, because names in container networks can contain underscores.
func IsHostname(host string) bool {
	if len(host) > maxHostnameBytes {
		return false
	}

	for _, r := range host {
		alphanumeric := ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') || ('0' <= r && r <= '9')
		if !alphanumeric && r != '-' && r != '_' && r != '.' {
			return false
		}
	}
	return true
}

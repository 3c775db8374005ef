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

// Parse returns the URL without trailing slashes. The result needs no escaping in a header, in HTML or in JSON. Errors
// state the rule and never contain the value.
func Parse(text string) (string, error) {
	if len(text) > MaxBytes {
		return "", fmt.Errorf("must be at most %d bytes", MaxBytes)
	}

	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~:/[]%"
	u, err := url.Parse(text)
	if err == nil && u.Port() != "" {
		_, err = strconv.ParseUint(u.Port(), 10, 16)
	}

	if err != nil || (u.Scheme != "https" && u.Scheme != "http") || u.Hostname() == "" || strings.Trim(text, allowed) != "" {
		return "", errors.New("must be an ASCII URL such as https://notify.example.com, without credentials, a query or a fragment")
	}

	return strings.TrimRight(u.Scheme+text[len(u.Scheme):], "/"), nil
}

// IsHostname accepts more than DNS does, because names in container networks can contain underscores.
func IsHostname(host string) bool {
	if len(host) > 253 {
		return false
	}

	for _, r := range host {
		letter := ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') || ('0' <= r && r <= '9')
		if !letter && r != '-' && r != '_' && r != '.' {
			return false
		}
	}
	return true
}

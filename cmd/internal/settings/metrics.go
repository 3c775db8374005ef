package settings

import (
	"cmp"
	"net"
	"strconv"
	"strings"
)

// metricsPort reads METRICS_PORT. It ignores the URL that Kubernetes puts there for a Service named "metrics".
func metricsPort(into **int) value {
	var port int
	number := whole(&port, 0, 65535)
	return value{number.form, func(text string) error {
		if isServiceLink(text) {
			return nil
		}
		*into = &port
		return number.read(text)
	}, func() string {
		if *into == nil {
			return ""
		}
		return strconv.Itoa(**into)
	}}
}

func isServiceLink(text string) bool { return strings.HasPrefix(text, "tcp://") }

// MetricsAddress returns the address that serves /metrics, or "" if the main port does.
func (s Settings) MetricsAddress() string {
	if s.MetricsPort == nil {
		return ""
	}
	return net.JoinHostPort(cmp.Or(s.MetricsHost, s.Host), strconv.Itoa(*s.MetricsPort))
}

func (c *checker) checkMetrics() {
	switch s := c.s; {
	case !c.whole("METRICS_PORT", "PORT"):
	case s.MetricsPort == nil && s.MetricsHost != "":
		c.s.Warnings = append(c.s.Warnings, "METRICS_HOST is ignored because METRICS_PORT is not set")
	case s.MetricsPort != nil && s.Port != 0 && *s.MetricsPort == s.Port && cmp.Or(s.MetricsHost, s.Host) == s.Host:
		c.add("METRICS_PORT", "must differ from PORT; leave it unset to serve /metrics on PORT")
	}
}

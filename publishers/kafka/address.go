package kafka

import (
	"cmp"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

const (
	maxURLBytes = 8192
	defaultPort = "9092"
)

// address is a parsed Config.URL.
type address struct {
	scheme  string
	user    *url.Userinfo
	brokers []string // host:port
	params  url.Values
}

func (a *address) String() string { return a.scheme + "://" + strings.Join(a.brokers, ",") }

// parseAddress reads no files, and its errors never quote the URL.
func parseAddress(text string) (*address, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return nil, invalid("URL", "is required")
	}
	if len(text) > maxURLBytes {
		return nil, invalid("URL", "must be at most 8,192 bytes")
	}

	scheme, rest, _ := strings.Cut(text, "://")
	scheme = strings.ToLower(scheme)
	if scheme != "kafka" && scheme != "kafkas" {
		return nil, invalid("URL", "must begin with kafka://, or kafkas:// for TLS")
	}

	// url.Parse does not accept a list of hosts, so it gets one part at a time.
	loginEnd := strings.LastIndex(rest, "@") + 1
	malformed := invalid("URL", "is malformed; special characters in the user, password and parameters must be percent-encoded")
	if strings.ContainsAny(rest[:loginEnd], "/?") || strings.Contains(rest, "#") {
		return nil, malformed
	}

	login, err := url.Parse("//" + rest[:loginEnd] + "host")
	if err != nil {
		return nil, malformed
	}

	hosts, query, _ := strings.Cut(rest[loginEnd:], "?")
	brokers, err := parseBrokers(strings.TrimSuffix(hosts, "/"))
	if err != nil {
		return nil, err
	}

	params, err := url.ParseQuery(query)
	if err != nil {
		return nil, malformed
	}
	if err := checkParams(params); err != nil {
		return nil, err
	}

	return &address{scheme: scheme, user: login.User, brokers: brokers, params: params}, nil
}

func parseBrokers(list string) ([]string, error) {
	if strings.Contains(list, "/") {
		return nil, invalid("URL", "must have one scheme and no path, as in kafka://kafka-1:9092,kafka-2:9092?topic=events")
	}

	const (
		listRule = "must list the brokers as host:port, separated by commas"
		hostRule = "must include a host for every broker"
	)

	var brokers []string
	for host := range strings.SplitSeq(list, ",") {
		host = strings.TrimSpace(host)
		if host == "" {
			continue
		}

		u, err := url.Parse("https://" + host) // url.Parse is strict about colons for this scheme
		if err != nil {
			return nil, invalid("URL", listRule)
		}
		if !consistsOf(u.Hostname(), nameCharacters+":") {
			return nil, invalid("URL", listRule)
		}
		if u.Hostname() == "" {
			return nil, invalid("URL", hostRule)
		}

		port := cmp.Or(u.Port(), defaultPort)
		if _, ok := parseBetween(port, 1, 65535); !ok {
			return nil, invalid("URL", "must have ports from 1 to 65535")
		}
		brokers = append(brokers, net.JoinHostPort(u.Hostname(), port))
	}

	if len(brokers) == 0 {
		return nil, invalid("URL", hostRule)
	}
	return brokers, nil
}

func checkParams(params url.Values) error {
	known := []string{"topic", "sasl_mechanism", "cacertfile", "certfile", "keyfile", "max_message_bytes"}
	for name, values := range params {
		switch {
		case !slices.Contains(known, name):
			return invalid("URL", "has an unknown parameter; the parameters are "+strings.Join(known, ", "))
		case slices.Contains(values, ""):
			return invalidParam(name, "must not be empty")
		case len(values) > 1 && name != "topic":
			return invalidParam(name, "must not be repeated")
		}
	}
	return nil
}

func parseBetween(text string, least, most int64) (int32, bool) {
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil {
		return 0, false
	}
	return int32(n), n >= least && n <= most
}

func invalidParam(name, rule string) error { return invalid("URL", "parameter "+name+" "+rule) }

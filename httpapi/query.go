package httpapi

import (
	"net/url"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq/internal/server/httpserver"
)

// parameter describes a query parameter.
type parameter struct {
	name   string
	doc    string
	schema *huma.Schema
}

// readQuery rejects unknown, repeated and empty parameters. An empty filter would match more than the caller intended.
func readQuery(raw string, known []parameter) (url.Values, error) {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return nil, invalidRequest("query", "must be a well-formed query")
	}
	var broken []httpserver.FieldError
	for _, p := range known {
		switch given := query[p.name]; {
		case len(given) > 1:
			broken = append(broken, httpserver.FieldError{Field: p.name, Rule: "must not be repeated"})
		case len(given) == 1 && given[0] == "":
			broken = append(broken, httpserver.FieldError{Field: p.name, Rule: "must not be empty"})
		}
	}
	for name := range query {
		if !slices.ContainsFunc(known, func(p parameter) bool { return p.name == name }) {
			broken = append(broken, httpserver.FieldError{
				Field: "query", Rule: unknownRule("parameter", name, names(known)),
			})
			break
		}
	}
	if broken != nil {
		return nil, invalidFields(broken)
	}
	return query, nil
}

func names(known []parameter) []string {
	names := make([]string, len(known))
	for i, p := range known {
		names[i] = p.name
	}
	return names
}

// maxLimit is the most items that one library call returns or changes.
const maxLimit = 1000

// readLimit returns the limit parameter, or 0 if it is absent. It is validated here because the library treats 0 as
// its default, and ListByKey takes no limit.
func readLimit(query url.Values) (int, error) {
	if !query.Has("limit") {
		return 0, nil
	}
	number, whole := wholeNumber(query.Get("limit"))
	if !whole || number < 1 || number > maxLimit {
		return 0, invalidRequest("limit", "must be a whole number between 1 and 1,000")
	}
	return int(number), nil
}

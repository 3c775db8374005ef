package templates

import (
	"errors"
	htmltemplate "html/template"
	"io"
	"strings"
	"text/template"
	"text/template/parse"

	"golang.org/x/net/html"
)

// buildHTML returns the part "html". It may modify the definitions, which are already rewritten by guard.
func buildHTML(all trees, funcs template.FuncMap, _ []string) (executor, error) {
	set := htmltemplate.New("").Option("missingkey=error").Funcs(funcs)
	for name, tree := range all {
		if _, err := set.AddParseTree(name, tree); err != nil {
			return nil, err
		}
	}
	// html/template analyzes a template on its first run. Errors that the missing data causes have another type.
	t := set.Lookup("html")
	if err, broken := errors.AsType[*htmltemplate.Error](t.Execute(io.Discard, &view{job: &job{}})); broken {
		return nil, err
	}
	return t, nil
}

// finishHTML turns what the part "html" printed into the page that is sent.
func finishHTML(printed string) string { return printed }

// isHTML reports whether the text outside a mail's definitions is HTML.
func isHTML(*parse.Tree) bool { return false }

// textOf returns the text and links of a page.
func textOf(page string) string {
	var words []string
	hidden := false
	for tokens := html.NewTokenizer(strings.NewReader(page)); tokens.Next() != html.ErrorToken; {
		t := tokens.Token()
		if t.Type == html.TextToken && !hidden {
			words = append(words, strings.Fields(t.Data)...)
		}
		hidden = t.Type == html.StartTagToken && t.Data == "style"
	}
	return strings.Join(words, " ")
}

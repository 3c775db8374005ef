package templates

// This file gives an email that defines "body" the layout's "html" or "text", which have the footer and the unsubscribe link.

import (
	"maps"
	"strings"
)

const lacksLayoutRule = `: defines "body", which its layout does not wrap; rename it to "html", or to "text" for a mail without the layout`

// hasUnwrappedBody is false on the application's own channels, whose gateways may give "body" any meaning.
func hasUnwrappedBody(base string, fileDefs, layoutDefs trees) bool {
	hasBody := base == "email" && fileDefs["subject"] != nil && fileDefs["body"] != nil && fileDefs["text"] == nil
	return hasBody && layoutDefs["body"] == nil && (layoutDefs["html"] != nil || layoutDefs["text"] != nil)
}

// compileBody loads every file that compileParts does.
func (l *library) compileBody(name, key string, fileDefs, layoutDefs trees) (*file, error) {
	if f := l.wrapBody(name, key, fileDefs, layoutDefs); f != nil {
		f.wasText = true
		f.linkIsOptional = fileDefs["html"] == nil && !strings.Contains(l.sources[name], "UnsubscribeURL")
		return f, nil
	}

	f, err := l.compileParts(name, key, fileDefs, layoutDefs)
	if err != nil {
		return nil, err
	}

	if fileDefs["html"] == nil {
		f.refusals = append(f.refusals, note{text: name + lacksLayoutRule, refused: true})
	}
	return f, nil
}

// wrapBody returns nil if the layout cannot wrap the body. Like text outside the definitions, a body is HTML if it looks like that.
func (l *library) wrapBody(name, key string, fileDefs, layoutDefs trees) *file {
	body := fileDefs["body"]
	if fileDefs["html"] == nil && layoutDefs["html"] != nil && isHTML(body, fileDefs, layoutDefs) {
		asHTML := maps.Clone(fileDefs)
		asHTML["html"] = body
		delete(asHTML, "body")

		f, _ := l.compileParts(name, key, asHTML, layoutDefs) // scheduling reports the file
		return f
	}

	if layoutDefs["text"] == nil {
		return nil
	}

	wrappers := maps.Clone(layoutDefs)
	wrappers["body"] = layoutDefs["text"]
	f, _ := l.compileParts(name, key, fileDefs, wrappers) // compileBody gets the same error
	return f
}

// Package form handles the HTML forms of the console and of recipients' pages. It needs no JavaScript and no session.
//
// A form repeats each value that it shows in a hidden field:
//
//	<input name="weight" value="2"> <input type="hidden" name="was.weight" value="2">
//
// Its handler saves only the fields that have [Changed], so an old form does not undo a later choice. After a success it calls
// [Redirect], so a reload repeats nothing. After an error it shows the form again, with the submitted values of both fields.
package form

import (
	"net/url"
	"slices"
	"strings"
)

// Was returns the name of the hidden field that holds what the form showed in the named field.
func Was(name string) string { return "was." + name }

// Shown returns the values of a new form: the given ones, and their hidden copies.
func Shown(values url.Values) url.Values {
	all := make(url.Values, 2*len(values))
	for name, list := range values {
		all[name] = list
		all[Was(name)] = slices.Clone(list)
	}
	return all
}

// Before returns what a submitted form showed, under the names of its visible fields.
func Before(values url.Values) url.Values {
	before := url.Values{}
	for hidden, list := range values {
		if name, ok := strings.CutPrefix(hidden, Was("")); ok {
			before[name] = list
		}
	}
	return before
}

// Changed reports whether the person changed a field that has one value. Surrounding spaces are no change.
func Changed(values url.Values, name string) bool {
	return strings.TrimSpace(values.Get(name)) != strings.TrimSpace(values.Get(Was(name)))
}

// Added returns the values that the person added to a field, such as the checkboxes that she ticked.
func Added(values url.Values, name string) []string {
	return difference(values[name], values[Was(name)])
}

// Removed returns the values that the person removed from a field.
func Removed(values url.Values, name string) []string {
	return difference(values[Was(name)], values[name])
}

// difference returns the values that are not in others, in their order.
func difference(values, others []string) []string {
	excluded := map[string]bool{}
	for _, value := range others {
		excluded[value] = true
	}

	return slices.DeleteFunc(slices.Clone(values), func(value string) bool { return excluded[value] })
}

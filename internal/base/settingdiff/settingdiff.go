// Package settingdiff names the values that are lost when one version of a setting replaces another. It uses reflection, so a new
// field is covered without a change here.
package settingdiff

import (
	"cmp"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
)

// Kind selects the differences that count as a loss. Each kind includes those before it.
type Kind int

// The kinds of loss.
const (
	Removed  Kind = iota // a value becomes zero, or leaves its list or map
	Replaced             // a value becomes another one
	Changed              // a zero value is set, or a list or map gains an entry
)

// Of returns what next loses of old, as entries such as "timeZone: UTC". T is a struct.
func Of[T any](old, next T, kind Kind) []string {
	return kind.compare("", reflect.ValueOf(old), reflect.ValueOf(next))
}

// Changes lists the values that differ, as in "backlog: 500 to 100; weight: none to 2". It returns "" if none does. T is a struct.
func Changes[T any](old, next T) string {
	return List(changes("", reflect.ValueOf(old), reflect.ValueOf(next)))
}

func changes(path string, old, next reflect.Value) []string {
	var found []string
	switch {
	case old.Kind() == reflect.Map:
		for _, key := range sortedKeys(old, next) {
			found = append(found, changes(path+"."+key.String(), entryOf(old, key), entryOf(next, key))...)
		}
	case hasFields(old):
		for i := range old.NumField() {
			fieldPath := strings.TrimPrefix(path+"."+nameOf(old, i), ".")
			found = append(found, changes(fieldPath, old.Field(i), next.Field(i))...)
		}
	case describe(old) != describe(next):
		return []string{path + ": " + describe(old) + " to " + describe(next)}
	}

	return found
}

// describe is like format, but names a missing value and formats the entries of a list.
func describe(v reflect.Value) string {
	switch {
	case v.Kind() == reflect.Slice && v.Len() > 0:
		var entries []string
		for _, entry := range v.Seq2() {
			entries = append(entries, format(entry))
		}
		return "[" + strings.Join(entries, ", ") + "]"
	case v.Kind() == reflect.Slice, v.IsZero() && v.Kind() != reflect.Bool:
		return "none"
	}
	return format(v)
}

// maxBytes keeps a warning small enough for the console's cookie.
const maxBytes = 2000

// List joins entries for a message.
func List(entries []string) string {
	size := 0
	for i, entry := range entries {
		size += len(entry) + len("; ")
		if size > maxBytes && i > 0 {
			return fmt.Sprintf("%s; and %d more", strings.Join(entries[:i], "; "), len(entries)-i)
		}
	}
	return strings.Join(entries, "; ")
}

// Warning describes the entries that a replacement of subject removed, or returns "" if there are none.
func Warning(subject string, entries []string) string {
	if len(entries) == 0 {
		return ""
	}
	return "This replaced " + subject + " and removed " + List(entries) + "."
}

// Replace stores next in *value, and returns the [Warning] for what that removes.
func Replace[T any](subject string, value *T, next T) string {
	removed := Of(*value, next, Removed)
	*value = next
	return Warning(subject, removed)
}

// Mixes yields every struct that has each field from either a or b.
func Mixes[T any](a, b T) iter.Seq[T] {
	return func(yield func(T) bool) {
		fields := reflect.TypeFor[T]().NumField()

		// Bit i of fromB says whether field i comes from b.
		for fromB := range 1 << fields {
			mix := a
			for i := range fields {
				if fromB&(1<<i) != 0 {
					reflect.ValueOf(&mix).Elem().Field(i).Set(reflect.ValueOf(b).Field(i))
				}
			}

			if !yield(mix) {
				return
			}
		}
	}
}

func (k Kind) compare(path string, old, next reflect.Value) []string {
	if reflect.DeepEqual(old.Interface(), next.Interface()) {
		return nil
	}

	var lost []string
	switch {
	case old.Kind() == reflect.Slice:
		return k.compareLists(path, old, next)
	case old.Kind() == reflect.Map:
		for _, key := range sortedKeys(old, next) {
			entryPath := path + "." + key.String()
			lost = append(lost, k.compare(entryPath, entryOf(old, key), entryOf(next, key))...)
		}
	case hasFields(old):
		for i := range old.NumField() {
			fieldPath := strings.TrimPrefix(path+"."+nameOf(old, i), ".")
			lost = append(lost, k.compare(fieldPath, old.Field(i), next.Field(i))...)
		}
	case k.isLoss(old, next):
		return []string{path + ": " + format(old)}
	}

	return lost
}

// isLoss reports whether the difference between two unequal values counts.
func (k Kind) isLoss(old, next reflect.Value) bool {
	switch k {
	case Changed:
		return true
	case Replaced:
		return !old.IsZero()
	default:
		return !old.IsZero() && next.IsZero()
	}
}

// hasFields reports whether v is compared and printed field by field. A struct with a String method counts as one value.
func hasFields(v reflect.Value) bool {
	_, isStringer := reflect.TypeAssert[fmt.Stringer](v)
	return v.Kind() == reflect.Struct && !isStringer
}

// compareLists ignores the order. An entry that has no equal is compared with a new one for the same channel.
func (k Kind) compareLists(path string, old, next reflect.Value) []string {
	// Set aside the entries that both lists have.
	var gone, added []reflect.Value
	for _, v := range next.Seq2() {
		added = append(added, v)
	}

	for _, v := range old.Seq2() {
		if i := slices.IndexFunc(added, func(a reflect.Value) bool { return format(a) == format(v) }); i >= 0 {
			added = slices.Delete(added, i, i+1)
		} else {
			gone = append(gone, v)
		}
	}

	var lost []string
	for _, v := range gone {
		channel, ok := channelOf(v)
		i := slices.IndexFunc(added, func(a reflect.Value) bool {
			other, _ := channelOf(a)
			return ok && other == channel
		})

		if i < 0 {
			lost = append(lost, path+": "+format(v))
			continue
		}

		channelPath := strings.TrimSuffix(path+"."+channel, ".")
		lost = append(lost, k.compare(channelPath, v, added[i])...)
		added = slices.Delete(added, i, i+1)
	}

	if k == Changed {
		for _, v := range added {
			lost = append(lost, path+": without "+format(v))
		}
	}
	return lost
}

func channelOf(v reflect.Value) (channel string, ok bool) {
	if v.Kind() != reflect.Struct {
		return "", false
	}
	field := v.FieldByName("Channel")
	return field.String(), field.IsValid()
}

func sortedKeys(a, b reflect.Value) []reflect.Value {
	keys := append(a.MapKeys(), b.MapKeys()...)
	slices.SortFunc(keys, func(a, b reflect.Value) int { return cmp.Compare(a.String(), b.String()) })
	return slices.CompactFunc(keys, reflect.Value.Equal)
}

func entryOf(m, key reflect.Value) reflect.Value {
	if v := m.MapIndex(key); v.IsValid() {
		return v
	}
	return reflect.Zero(m.Type().Elem())
}

func nameOf(v reflect.Value, field int) string {
	name := v.Type().Field(field).Name
	return strings.ToLower(name[:1]) + name[1:]
}

func format(v reflect.Value) string {
	if !hasFields(v) {
		return cmp.Or(fmt.Sprint(v), `""`)
	}

	var fields []string
	for i := range v.NumField() {
		if !v.Field(i).IsZero() {
			fields = append(fields, nameOf(v, i)+": "+format(v.Field(i)))
		}
	}

	return "{" + strings.Join(fields, ", ") + "}"
}

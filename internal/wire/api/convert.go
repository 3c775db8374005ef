package api

import (
	"fmt"
	"reflect"
	"sync"
	"time"

	"github.com/google/uuid"
)

// Both the root package and httpapi convert jobs. An ordinary function would have to be exported from the root package
// or written twice, so convert matches fields by name instead.

// convert fills each field of Body from the source's field with the same name, unless it has the tag copy:"-". Fields
// that only the source has are left out. A missing or incompatible source field panics on every call, so that any test
// of the body finds it.
func convert[Body, Source any](source *Source) Body {
	var body Body
	to := reflect.ValueOf(&body).Elem()
	from := reflect.ValueOf(source).Elem()
	for _, f := range matchingFields(to.Type(), from.Type()) {
		assign(to.Field(f.to), from.Field(f.from))
	}
	return body
}

func assign(to, from reflect.Value) {
	switch value := from.Addr().Interface().(type) {
	case *time.Time:
		*to.Addr().Interface().(*Time) = At(*value)
	case *uuid.UUID:
		if *value != uuid.Nil || to.Type() != reflect.TypeFor[Text]() {
			to.SetString(value.String())
		}
	case fmt.Stringer:
		to.SetString(value.String())
	default:
		if from.Kind() == reflect.String {
			to.SetString(from.String())
		} else {
			to.Set(from)
		}
	}
}

// fieldPair holds the indexes of a field in a body and in its source.
type fieldPair struct {
	to   int
	from int
}

// fieldPairs caches matchingFields, because every response with a job needs it.
var fieldPairs sync.Map // [2]reflect.Type to []fieldPair

func matchingFields(body, source reflect.Type) []fieldPair {
	key := [2]reflect.Type{body, source}
	if cached, ok := fieldPairs.Load(key); ok {
		return cached.([]fieldPair)
	}

	var pairs []fieldPair
	for to := range body.Fields() {
		if !to.IsExported() || to.Tag.Get("copy") == "-" {
			continue
		}

		from, ok := source.FieldByName(to.Name)
		if !ok || len(from.Index) != 1 {
			panic(fmt.Sprintf("api: %s does not declare the field %s", source, to.Name))
		}
		pairs = append(pairs, fieldPair{to: to.Index[0], from: from.Index[0]})
	}

	fieldPairs.Store(key, pairs)
	return pairs
}

// field returns a source field that convert cannot copy as it is.
func field[Source any](source *Source, name string) reflect.Value {
	return reflect.ValueOf(source).Elem().FieldByName(name)
}

// Package syncmap hides a sync.Map from the importers of notifyq.Client. Each would compile its 60 generic functions again if
// the client's fields could reach it.
package syncmap

import "sync"

// Map is a sync.Map with string keys. A key of type any would be allocated for each call through the interface.
type Map interface {
	Load(key string) (value any, ok bool)
	LoadOrStore(key string, value any) (actual any, loaded bool)
	Store(key string, value any)
	Delete(key string)
}

// New returns an empty map.
func New() Map { return new(stringMap) }

type stringMap struct{ entries sync.Map }

func (m *stringMap) Load(key string) (any, bool) { return m.entries.Load(key) }

func (m *stringMap) LoadOrStore(key string, value any) (any, bool) {
	return m.entries.LoadOrStore(key, value)
}

func (m *stringMap) Store(key string, value any) { m.entries.Store(key, value) }

func (m *stringMap) Delete(key string) { m.entries.Delete(key) }

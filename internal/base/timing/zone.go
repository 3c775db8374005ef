package timing

import (
	"regexp"
	"sync"
	"time"
)

// zoneName admits one spelling of each zone file, which bounds the cache.
var zoneName = regexp.MustCompile(`^[A-Z][A-Za-z0-9_+-]{0,19}(/[A-Z][A-Za-z0-9_+-]{0,19}){0,2}$`)

var zones struct {
	sync.Mutex
	byName map[string]*time.Location
}

// Zone returns an IANA time zone, or nil if it is unknown. Unlike time.LoadLocation, it reads each zone only once.
func Zone(name string) *time.Location {
	zones.Lock()
	defer zones.Unlock()

	if zone := zones.byName[name]; zone != nil {
		return zone
	}
	if name == "Local" || !zoneName.MatchString(name) {
		return nil
	}

	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil
	}

	if zones.byName == nil {
		zones.byName = make(map[string]*time.Location)
	}

	zones.byName[name] = zone
	return zone
}

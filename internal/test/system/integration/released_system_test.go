package integration

import (
	"testing"
	"time"
)

func TestSystemReleasedDataIsMigratedAndDelivered(t *testing.T) {
	t.Parallel()
	for name, version := range releasedSchemas(t) {
		for when, age := range map[string]time.Duration{"after an hour": time.Hour, "after ten years": tenYears} {
			t.Run(name+" "+when, func(t *testing.T) {
				t.Parallel()
				migrateAndDeliver(t, name, version, age)
			})
		}
	}
}

package store

import (
	"testing"

	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemPartitionScanFindsDuePartitionsAcrossPages(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	checkPartitionScan(t, maxScannedPartitions, 2)
}

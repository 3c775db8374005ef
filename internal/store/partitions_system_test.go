package store

import "testing"

func TestSystemPartitionScanFindsDuePartitionsAcrossPages(t *testing.T) {
	t.Parallel()
	checkPartitionScan(t, maxScannedPartitions, 2)
}

package gateway

import "github.com/prometheus/client_golang/prometheus"

// StorageMetrics are etcd's metrics for work below the gateway. The node updates them, from before the gateway
// exists. Units and buckets are etcd's.
type StorageMetrics struct {
	WALWrite, Apply, Commit prometheus.Histogram

	CompactionMillis, CompactionChunkMillis prometheus.Histogram
	CompactedKeys                           prometheus.Counter
	LastCompaction                          prometheus.Gauge

	SnapshotReceive, SnapshotInstall prometheus.Histogram
	SnapshotsInstalling              prometheus.Gauge

	SlowReadIndexes, FailedReadIndexes prometheus.Counter
}

// NewStorageMetrics returns metrics for Config.Storage.
func NewStorageMetrics() *StorageMetrics {
	return &StorageMetrics{
		WALWrite: newHistogram("etcd_disk_wal_write_duration_seconds", "Time of one WAL write, without its sync.", .001, 14),
		Apply:    newHistogram("etcd_server_apply_duration_seconds", "Time to build and commit one batch of applied entries.", .0001, 20),
		Commit:   newHistogram("etcd_disk_backend_commit_duration_seconds", "Time to commit one batch to the storage engine, which does not sync it.", .001, 14),

		CompactionMillis:      newHistogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", "Time of one run of MVCC garbage collection.", 100, 14),
		CompactionChunkMillis: newHistogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", "Time of one chunk of MVCC garbage collection. Requests do not pause.", 1, 13),
		CompactedKeys:         newCounter("etcd_debugging_mvcc_db_compaction_keys_total", "Versions removed by MVCC garbage collection."),
		LastCompaction:        newGauge("etcd_debugging_mvcc_db_compaction_last", "Unix time of the last MVCC garbage collection; 0 after a start."),

		SnapshotReceive:     newHistogram("etcd_snap_db_save_total_duration_seconds", "Time to receive and install a region's snapshot.", .1, 10),
		SnapshotInstall:     newHistogram("etcd_snap_db_fsync_duration_seconds", "Time to make a received snapshot durable.", .001, 14),
		SnapshotsInstalling: newGauge("etcd_server_snapshot_apply_in_progress_total", "Region snapshots being installed."),

		SlowReadIndexes:   newCounter("etcd_server_slow_read_indexes_total", "Requests for a read point that took over 500 ms."),
		FailedReadIndexes: newCounter("etcd_server_read_indexes_failed_total", "Requests for a read point that failed."),
	}
}

func (m *StorageMetrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{
		m.WALWrite, m.Apply, m.Commit, m.CompactionMillis, m.CompactionChunkMillis, m.CompactedKeys, m.LastCompaction,
		m.SnapshotReceive, m.SnapshotInstall, m.SnapshotsInstalling, m.SlowReadIndexes, m.FailedReadIndexes,
	}
}

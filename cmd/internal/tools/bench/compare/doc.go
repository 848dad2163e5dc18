// Package compare measures stores side by side on one machine: Braid in multi-group and single-group mode, other builds
// of it, and etcd.
//
// Run measures a suite into a Table, RunLatency the hops and syncs of each operation, and RunScale clusters of several
// sizes. Each describes its work as plans. The runner in runner.go starts a plan's clusters on loopback, gives them
// turns, and removes them. Servers are ordinary processes; an interrupted run stops them and keeps its results. On
// Linux they also die if this process is killed.
//
// Servers and clients share the machine, so ratios are more reliable than rates.
package compare

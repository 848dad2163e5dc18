// Package compare measures stores side by side on one machine: braid with many raft groups, braid
// with a single one, and an etcd binary. It starts a cluster of each on loopback, runs a suite of
// loads against them in turn, and collects one table.
//
// A suite is a list of stages, a stage a few loads that need the same data. Run owns the clusters:
// it starts those of a stage's group, together or one at a time (see lifecycle), lets them take
// rounds in turn, and removes them before the next group. Servers are ordinary processes (package
// cluster); an interrupted run stops them too and keeps its results. On Linux they
// also die if this process is killed.
//
// RunScale compares cluster sizes instead, one cluster at a time. RunLatency does so for the latency of
// each operation, with delays that outweigh the CPU. All three start their clusters through a Driver, keep their
// Results with Save, and describe them to package render.
//
// Servers and clients share the machine, so the ratios mean something and the rates do not.
package compare

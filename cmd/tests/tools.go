//go:build tools

// Package tests pins, through this file, the real etcd programs that the test programs compare
// braid with: package etcdbin builds them from the versions in this module's go.mod.
package tests

import (
	_ "go.etcd.io/etcd/etcdctl/v3"
	_ "go.etcd.io/etcd/server/v3"

	// Built by suites/etcdsuites/run.
	_ "go.etcd.io/etcd/etcdutl/v3"
	_ "go.etcd.io/etcd/tests/v3/common"
	_ "go.etcd.io/etcd/tests/v3/e2e"
	_ "go.etcd.io/etcd/tests/v3/framework/integration"
)

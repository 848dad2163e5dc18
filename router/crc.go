package router

import "braid/mvcc"

// HashRecord stands for one version of one key in a hash of the store: its place in the order and
// the checksum of what etcd hashes for it. Values need not travel (C6).
type HashRecord struct {
	Rev mvcc.Revision
	Sub int64
	Len int    // bytes that the checksum covers
	CRC uint32 // CRC-32C of these bytes
}

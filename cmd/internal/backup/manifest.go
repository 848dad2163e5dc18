// Package backup streams a cluster's keys, leases and users at one revision into a directory or an object store, and
// reads them back. The format is described in docs/design/backup.md.
package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"braid/mvcc"
)

const (
	format = 1

	manifestFile   = "manifest.json"
	incompleteFile = "INCOMPLETE"
	leasesFile     = "leases.zst"
	authFile       = "auth.zst"
)

func rangeFile(i int) string { return fmt.Sprintf("range-%06d.zst", i) }

// Manifest describes a complete backup.
type Manifest struct {
	ClusterID string    `json:"clusterID"`
	Revision  int64     `json:"revision"`
	Created   time.Time `json:"created"`
	Auth      File      `json:"auth"`
	Leases    File      `json:"leases"`
	// Ranges cover the key space in order. There is at least one.
	Ranges []Range `json:"ranges"`
	// Whole says that Deleted has all keys that the revision deleted. Releases before 0.4 have neither.
	Whole   bool     `json:"whole,omitempty"`
	Deleted [][]byte `json:"deleted,omitempty"`
	// RegionReplicas is the cluster's setting. It is 0 for etcd, and for releases through 0.9.
	RegionReplicas int `json:"regionReplicas,omitempty"`
}

// File describes one file of records.
type File struct {
	Records int64  `json:"records"`
	Bytes   int64  `json:"bytes"`
	SHA256  string `json:"sha256"`
}

// Range is the file with the keys from Start up to the next range's Start.
type Range struct {
	Start []byte `json:"start"`
	// BySize says that the size of the previous range chose Start, not an operator. Release 0.2 never sets it.
	BySize bool `json:"bySize,omitempty"`
	File
}

// Span returns the keys of range i.
func (m *Manifest) Span(i int) mvcc.Span {
	span := mvcc.Span{Start: m.Ranges[i].Start}
	if i+1 < len(m.Ranges) {
		span.End = m.Ranges[i+1].Start
	}
	return span
}

// Size returns the number of keys and the size of the record files.
func (m *Manifest) Size() (keys, bytes int64) {
	for _, r := range m.Ranges {
		keys, bytes = keys+r.Records, bytes+r.Bytes
	}
	return keys, bytes + m.Auth.Bytes + m.Leases.Bytes
}

// envelope is the manifest's file. The checksum covers Backup without white space.
type envelope struct {
	Format int             `json:"format"`
	SHA256 string          `json:"sha256"`
	Backup json.RawMessage `json:"backup"`
}

func checksum(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

func (m *Manifest) encode() ([]byte, error) {
	body, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	data, err := json.MarshalIndent(envelope{format, checksum(body), body}, "", "  ")
	return append(data, '\n'), err
}

func decodeManifest(data []byte) (m Manifest, sum string, err error) {
	var e envelope
	if err := json.Unmarshal(data, &e); err != nil {
		return m, "", err
	}
	if e.Format != format {
		return m, "", fmt.Errorf("it has format %d and this binary reads format %d", e.Format, format)
	}
	var body bytes.Buffer
	if err := json.Compact(&body, e.Backup); err != nil {
		return m, "", err
	}
	if checksum(body.Bytes()) != e.SHA256 {
		return m, "", errChecksum
	}
	if err := json.Unmarshal(e.Backup, &m); err != nil {
		return m, "", err
	}
	return m, e.SHA256, m.check()
}

func (m *Manifest) check() error {
	if m.Revision < 1 {
		return fmt.Errorf("invalid revision %d", m.Revision)
	}
	if len(m.Ranges) == 0 || len(m.Ranges[0].Start) > 0 {
		return errors.New("the ranges do not cover the key space")
	}
	if slices.ContainsFunc(m.Deleted, func(key []byte) bool { return len(key) == 0 }) {
		return errors.New("a deleted key is empty")
	}
	keys := int64(len(m.Deleted))
	for i, r := range m.Ranges {
		if i > 0 && bytes.Compare(m.Ranges[i-1].Start, r.Start) >= 0 {
			return fmt.Errorf("range %d is out of order", i)
		}
		if r.Records < 0 || r.Records > mvcc.SubMax-keys {
			return fmt.Errorf("range %d has %d keys, and a backup holds at most %d", i, r.Records, int64(mvcc.SubMax))
		}
		keys += r.Records
	}
	return nil
}

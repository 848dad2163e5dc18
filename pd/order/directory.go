package order

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"sort"
	"strings"

	"braid/pd/pdpb"
)

// Directory is a picture of who and what is in the cluster, as of a version. It is immutable:
// readers may keep it and share it.
//
// With a Base it is the changes since that version: the regions that are new or different, all stores, and the
// settings if Fence is not 0. A region replaces all that begin within its span, which is how merges delete.
type Directory struct {
	Version   uint64 // grows with every change; 0 is "not bootstrapped"
	Base      uint64
	ClusterID uint64
	Mode      pdpb.Mode
	Regions   []pdpb.Descriptor // by start key; they cover the key space without overlap (I9)
	Stores    []pdpb.Store      // by id
	// Settings, by name, are what is checked under the fence that is Fence.
	Fence    pdpb.Fence
	Settings []pdpb.Setting
	// Cluster is the member table, whole also in changes, and Cut the cut as of which this version was made.
	// Both are zero at level 1.
	Cluster *pdpb.Cluster
	Cut     pdpb.Cut

	recent []*Directory // the last changes that led here, oldest first
}

// recentMax is how many changes a directory remembers, for those who have an older one.
const recentMax = 256

// With returns the directory with changes made that follow each other.
func (d *Directory) With(changes ...*Directory) *Directory {
	c := changes[0]
	for _, next := range changes[1:] {
		c = c.with(next) // these are small, and d is large
	}
	n := d.with(c)
	if d.Base == 0 {
		n.recent = append(slices.Clone(d.recent), changes...)
		n.recent = n.recent[max(0, len(n.recent)-recentMax):]
	}
	return n
}

func (d *Directory) with(c *Directory) *Directory {
	n := &Directory{Version: c.Version, Base: d.Base, ClusterID: c.ClusterID, Mode: c.Mode, Stores: c.Stores, Fence: d.Fence, Settings: d.Settings}
	n.Cluster, n.Cut = c.Cluster, c.Cut
	if c.Fence != 0 {
		n.Fence, n.Settings = c.Fence, c.Settings
	}
	n.Regions = make([]pdpb.Descriptor, 0, len(d.Regions)+len(c.Regions))
	rest := d.Regions
	for _, x := range c.Regions {
		i, _ := slices.BinarySearchFunc(rest, x.Span.Start, func(o pdpb.Descriptor, start []byte) int { return bytes.Compare(o.Span.Start, start) })
		n.Regions = append(append(n.Regions, rest[:i]...), x)
		for i < len(rest) && x.Span.Contains(rest[i].Span.Start) {
			i++
		}
		rest = rest[i:]
	}
	n.Regions = append(n.Regions, rest...)
	return n
}

// Since returns what has changed since a version; all there is where that is not known.
func (d *Directory) Since(version uint64) *Directory {
	i := slices.IndexFunc(d.recent, func(c *Directory) bool { return c.Base == version })
	if i < 0 {
		return d
	}
	c := d.recent[i]
	for _, next := range d.recent[i+1:] {
		c = c.with(next)
	}
	return c
}

// Find returns the region that owns the key; false when the directory is empty.
func (d *Directory) Find(key []byte) (pdpb.Descriptor, bool) {
	i := sort.Search(len(d.Regions), func(i int) bool { return bytes.Compare(d.Regions[i].Span.Start, key) > 0 })
	if i == 0 || !d.Regions[i-1].Span.Contains(key) {
		return pdpb.Descriptor{}, false
	}
	return d.Regions[i-1], true
}

// directoryWithMembers is the version of a directory's encoding from level 2 on.
const directoryWithMembers = 3

func (d *Directory) append(b []byte) []byte {
	if d.Cluster == nil {
		b = append(b, wireVersion)
	} else {
		b = d.Cluster.Append(append(b, directoryWithMembers))
		b = binary.AppendUvarint(b, uint64(d.Cut))
	}
	b = binary.AppendUvarint(b, d.Version)
	b = binary.AppendUvarint(b, d.Base)
	b = binary.AppendUvarint(b, d.ClusterID)
	b = append(b, byte(d.Mode))
	b = binary.AppendUvarint(b, uint64(len(d.Regions)))
	for i := range d.Regions {
		b = d.Regions[i].Append(b)
	}
	b = binary.AppendUvarint(b, uint64(len(d.Stores)))
	for i := range d.Stores {
		b = d.Stores[i].Append(b)
	}
	return pdpb.AppendSettings(binary.AppendUvarint(b, uint64(d.Fence)), d.Settings)
}

func readDirectory(d *pdpb.Dec) *Directory {
	r := &Directory{}
	switch version := d.Byte(); version {
	case wireVersion:
	case directoryWithMembers:
		r.Cluster, r.Cut = d.Cluster(), pdpb.Cut(d.Uvarint())
	default:
		d.Fail("directory of version %d", version)
	}
	r.Version, r.Base, r.ClusterID, r.Mode = d.Uvarint(), d.Uvarint(), d.Uvarint(), pdpb.Mode(d.Byte())
	for n := d.Len(9); n > 0; n-- {
		r.Regions = append(r.Regions, d.Descriptor())
	}
	for n := d.Len(5); n > 0; n-- {
		r.Stores = append(r.Stores, d.Store())
	}
	r.Fence, r.Settings = pdpb.Fence(d.Uvarint()), d.Settings()
	return r
}

// String prints the directory, a line for each region and store.
func (d *Directory) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "directory v%d cluster=%x %v\n", d.Version, d.ClusterID, d.Mode)
	for i := range d.Regions {
		fmt.Fprintf(&b, "  %v\n", &d.Regions[i])
	}
	for i := range d.Stores {
		fmt.Fprintf(&b, "  %v\n", &d.Stores[i])
	}
	if len(d.Settings) > 0 {
		fmt.Fprintf(&b, "  %d settings since fence %d\n", len(d.Settings), d.Fence)
	}
	if d.Cluster != nil {
		b.WriteString(d.Cluster.String())
	}
	return b.String()
}

package integrity

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// digestPD hashes a copy. Members of different releases compare the results, so it does not use the encodings of the log
// or the wire, which may change: another definition needs other fields in PDDigest.
func digestPD(d *order.Directory) *integritypb.PDDigest {
	var settings, directory canonical
	for _, s := range slices.SortedFunc(slices.Values(d.Settings), func(a, b pdpb.Setting) int { return cmp.Compare(a.Name, b.Name) }) {
		settings.bytes([]byte(s.Name), s.Value)
	}
	directory.numbers(uint64(len(d.Regions)))
	for i := range d.Regions {
		directory.group(&d.Regions[i])
	}
	if c := d.Cluster; c != nil {
		directory.table(c)
	}
	return &integritypb.PDDigest{Fence: uint64(d.Fence), Settings: settings.sum(), Version: d.Version, Directory: directory.sum()}
}

// canonical is an encoding in which every byte string and list has its length.
type canonical []byte

func (b *canonical) numbers(numbers ...uint64) {
	for _, n := range numbers {
		*b = binary.AppendUvarint(*b, n)
	}
}

func (b *canonical) bytes(values ...[]byte) {
	for _, v := range values {
		b.numbers(uint64(len(v)))
		*b = append(*b, v...)
	}
}

func (b *canonical) group(g *pdpb.Descriptor) {
	b.bytes(g.Span.Start, g.Span.End)
	b.numbers(uint64(g.ID), g.Epoch, uint64(len(g.Peers)))
	for _, p := range slices.SortedFunc(slices.Values(g.Peers), func(a, b pdpb.Peer) int { return cmp.Compare(a.Replica, b.Replica) }) {
		b.numbers(uint64(p.Replica), uint64(p.Store), uint64(p.Role))
	}
}

// table leaves out names and URLs, whose invalid UTF-8 is replaced in the copies that were sent or stored.
func (b *canonical) table(c *pdpb.Cluster) {
	b.group(&c.PD)
	b.numbers(uint64(c.Level), uint64(c.Replicas), uint64(len(c.Members)), uint64(len(c.Removed)))
	for _, m := range c.Members {
		b.numbers(uint64(m.ID), uint64(m.State), m.Claim)
		*b = pdpb.AppendBool(pdpb.AppendBool(pdpb.AppendBool(*b, m.Started), m.Leaving), m.Draining)
	}
	for _, id := range c.Removed {
		b.numbers(uint64(id))
	}
}

func (b *canonical) sum() []byte {
	sum := sha256.Sum256(*b)
	return sum[:]
}

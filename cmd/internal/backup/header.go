package backup

import (
	"braid/cmd/internal/backup/backuppb"
	"braid/gateway/auth"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// NewHeader describes a cluster at a revision. Of the settings it keeps the users and roles, and of the regions, which are
// in key order, the boundaries that an operator chose.
func NewHeader(cluster uint64, rev mvcc.Revision, settings []pdpb.Setting, regions []pdpb.Descriptor) *backuppb.Header {
	h := &backuppb.Header{ClusterId: cluster, Revision: int64(rev)}
	for _, s := range auth.Records(settings) {
		h.Auth = append(h.Auth, &backuppb.Setting{Name: []byte(s.Name), Value: s.Value})
	}
	for i := range regions {
		if d := &regions[i]; len(d.Span.Start) > 0 && !d.AutoSplit {
			h.SplitKeys = append(h.SplitKeys, d.Span.Start)
		}
	}
	return h
}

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

// keyRecord returns a version as responses and files hold it. The two share their bytes.
func keyRecord(v *mvcc.Version) *backuppb.Key {
	return &backuppb.Key{Key: v.Key, Value: v.Value, CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease}
}

// versionOf is the inverse of keyRecord.
func versionOf(k *backuppb.Key) *mvcc.Version {
	return &mvcc.Version{Key: k.Key, Value: k.Value, Create: mvcc.Revision(k.CreateRevision), Mod: mvcc.Revision(k.ModRevision), Version: k.Version, Lease: k.Lease}
}

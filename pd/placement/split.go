package placement

import (
	"bytes"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// HotSample is how many of a region's most recently written keys HotSplitKey should be given.
const HotSample = 4096

// Sizer estimates the size of local data.
type Sizer interface {
	SpanBytes(mvcc.Span) (uint64, error)
	// Middle returns a key that divides the span's data in half, or nil if there is none.
	Middle(mvcc.Span) ([]byte, error)
}

// Split proposes to split a region of Bytes at Key.
type Split struct {
	Region pdpb.RegionID
	Key    []byte
	Bytes  uint64
}

// SplitBySize returns a split of the first locally led region larger than bytesMax, or nil.
func (v *LocalView) SplitBySize(sizer Sizer, bytesMax uint64) (*Split, error) {
	for i := range v.Regions {
		r := &v.Regions[i]
		if r.Leader != v.Self || r.Joint() { // a joint region refuses splits (G2)
			continue
		}
		size, err := sizer.SpanBytes(r.Span)
		if err != nil {
			return nil, err
		}
		if size <= bytesMax {
			continue
		}
		key, err := sizer.Middle(r.Span)
		if err != nil {
			return nil, err
		}
		if key != nil {
			return &Split{Region: r.ID, Key: key, Bytes: size}, nil
		}
	}
	return nil, nil
}

// hottest returns the most written region that self leads, if another store could take half of it; else 0.
func hottest(self raftid.StoreID, loads []regionLoad) pdpb.RegionID {
	hot := -1
	for i := range loads {
		if loads[i].leader == self && (hot < 0 || loads[i].writes > loads[hot].writes) {
			hot = i
		}
	}
	if hot < 0 {
		return 0
	}
	half := loads[hot]
	half.writes /= 2
	halves := append(slices.Clone(loads), half)
	halves[hot] = half
	if len(shed(self, halves)) == 0 {
		return 0
	}
	return half.id
}

// HotSplitKey returns a key that divides a region's writes, given its recently written keys, oldest
// first, or nil if there is none. It reorders keys.
func HotSplitKey(keys [][]byte) []byte {
	newest := slices.Clone(keys[len(keys)-len(keys)/4:])
	if key := middleOf(keys); key != nil && divides(key, newest) {
		return key
	}
	return nil
}

// divides says whether a key has its part of the newest keys on either side. Where keys grow with the time all that is
// written later is on one, which would be as busy as the whole and be split again and again.
func divides(key []byte, newest [][]byte) bool {
	left := 0
	for _, k := range newest {
		if bytes.Compare(k, key) < 0 {
			left++
		}
	}
	return min(left, len(newest)-left) > len(newest)/8
}

// middleOf returns the key before which about half of some keys lie; nil when nothing divides them. It changes
// their order.
func middleOf(keys [][]byte) []byte {
	slices.SortFunc(keys, bytes.Compare)
	if len(keys) < 2 {
		return nil
	}
	// Equal keys stay together: of the two borders of those in the middle the one that divides better.
	mid := keys[len(keys)/2]
	left, _ := slices.BinarySearchFunc(keys, mid, bytes.Compare)
	if right, _ := slices.BinarySearchFunc(keys, append(bytes.Clone(mid), 0), bytes.Compare); right < len(keys) && len(keys)-right > left {
		left, mid = right, keys[right]
	}
	if 8*min(left, len(keys)-left) < len(keys) {
		return nil
	}
	return bytes.Clone(mid)
}

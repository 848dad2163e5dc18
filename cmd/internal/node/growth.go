package node

import (
	"bytes"
	"context"
	"slices"
	"time"

	"go.uber.org/zap"
)

// Regions are split by whoever leads them: one that has grown too large, so that there is something to spread, and
// one whose writes alone keep a busy node busy, so that others can take a part of them.

const (
	// growthEvery is the interval at which regions' sizes are looked at, and splitPatience how long a split may take.
	growthEvery   = 10 * time.Second
	splitPatience = 2 * time.Second
	// hotSample is how many of its newest events tell where a region is written.
	hotSample = 4096
)

// splitLarge splits one region that is led here and larger than it may be.
func (r *regions) splitLarge() {
	most := r.node.cfg.RegionSplitBytes
	if r.order == nil || most < 0 || time.Since(r.grown) < r.node.tuning.growthEvery {
		return
	}
	r.grown = time.Now()
	for _, h := range r.All() {
		if !h.Leading() {
			continue
		}
		span := h.Descriptor().Span
		size, err := r.node.engine.SpanBytes(span)
		var key []byte
		if err == nil && size > uint64(most) {
			key, err = r.node.engine.Middle(span)
		}
		if err != nil {
			r.node.log.Warn("looking at a region's size", zap.Uint64("region", uint64(h.ID())), zap.Error(err))
			return
		}
		if key != nil {
			r.splitAt(h, key, "it has grown", zap.Uint64("bytes", size))
			return
		}
	}
}

// splitHot splits the region that is written most of those that are led here, if another store could then take
// a half of it.
func (r *regions) splitHot(known []ledRegion) {
	hot := -1
	for i := range known {
		if known[i].leader == r.node.self && (hot < 0 || known[i].writes > known[hot].writes) {
			hot = i
		}
	}
	if hot < 0 {
		return
	}
	half := known[hot]
	half.writes /= 2
	halves := append(slices.Clone(known), half)
	halves[hot] = half
	if len(giveAway(r.node.self, halves)) == 0 {
		return
	}
	h := r.Get(half.id)
	keys := r.feed(h).RecentKeys(nil, hotSample)
	newest := slices.Clone(keys[len(keys)-len(keys)/4:])
	if key := middleOf(keys); key != nil && divides(key, newest) {
		r.splitAt(h, key, "it is written more than others can be given", zap.Uint64("writes", known[hot].writes))
	}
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

func (r *regions) splitAt(h *hosted, key []byte, why string, about zap.Field) {
	ctx, cancel := context.WithTimeout(r.node.ctx, splitPatience)
	defer cancel()
	log := r.node.log.With(zap.Uint64("region", uint64(h.ID())), zap.Binary("at", key), about)
	if _, _, err := r.node.split(ctx, key); err != nil {
		log.Info("a region is to be split, "+why+"; it was not, and is looked at again", zap.Error(err))
		return
	}
	log.Info("split a region, " + why)
}

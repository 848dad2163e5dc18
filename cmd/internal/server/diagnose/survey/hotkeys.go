package survey

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"

	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/region/load"
)

const (
	sampleStride = 8 // one access in so many is counted
	countedMax   = 256
	hotKeysMax   = 8
	keyBytesMax  = 1024
)

func truncate(key []byte) []byte { return key[:min(len(key), keyBytesMax)] }

// keyCounter finds the most frequent keys in bounded memory with the Misra-Gries algorithm. A count is short by at
// most 1/countedMax of all accesses.
type keyCounter struct {
	mu     sync.Mutex
	counts map[access]int
}

type access struct {
	kind load.Kind
	key  string
}

func (c *keyCounter) sample(kind load.Kind, key []byte) {
	if rand.N(sampleStride) == 0 {
		c.add(access{kind, string(truncate(key))})
	}
}

func (c *keyCounter) add(a access) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[access]int{}
	}
	if c.counts[a]++; len(c.counts) <= countedMax {
		return
	}
	for other := range c.counts {
		if c.counts[other]--; c.counts[other] == 0 {
			delete(c.counts, other)
		}
	}
}

// busiest lists reads and writes of a key separately.
func (c *keyCounter) busiest(seconds float64) (keys []*doctorpb.KeyLoad) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for a, n := range c.counts {
		k := &doctorpb.KeyLoad{Key: []byte(a.key)}
		if rate := float64(n*sampleStride) / seconds; a.kind == load.Write {
			k.Writes = rate
		} else {
			k.Reads = rate
		}
		keys = append(keys, k)
	}
	slices.SortFunc(keys, func(a, b *doctorpb.KeyLoad) int { return cmp.Compare(b.Writes+b.Reads, a.Writes+a.Reads) })
	return keys[:min(len(keys), hotKeysMax)]
}

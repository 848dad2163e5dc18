// Package load counts the requests that a replica serves, and finds keys that divide them evenly.
//
// Counting costs one atomic addition. Keys are sampled only while the scheduler considers a split.
package load

import (
	"bytes"
	"sync"
	"sync/atomic"
)

// Kind is a class of requests.
type Kind int

// The kinds differ in who does the work.
const (
	Write Kind = iota // every replica
	Read              // one replica
	Lease             // the leader
	NumKinds
)

const (
	// SampleMax bounds a sample. It sizes each of eight parts to about 3%.
	SampleMax = 8192
	// keyBytesMax bounds a sampled key. A prefix is as good a boundary as the key.
	keyBytesMax = 512
)

// Op is a class of sampled requests. The classes differ in what a region boundary costs them.
type Op uint8

const (
	Update Op = iota // a write, a lock or a renewal
	Scan             // a read
	Grant            // of a lease
)

// Request is a sampled request.
type Request struct {
	Op Op
	// First and Last are its lowest and highest key. Last may be nil if it has one key.
	First, Last []byte
	// Lease is the place of the lease that it attaches a key to, if the region has that lease's record.
	Lease []byte
	// Units is what it was counted as. Zero means one.
	Units int

	// surplus is how far its units exceed a stride, in strides. No request is sampled more than once.
	surplus float64
}

// work is the work that a sampled request stands for, in strides.
func (r *Request) work() float64 { return 1 + r.surplus }

// count is how many requests it stands for, in strides.
func (r *Request) count() float64 { return r.work() / float64(max(1, r.Units)) }

// Meter is safe for concurrent use. The zero value counts and does not sample.
type Meter struct {
	counts [NumKinds]atomic.Uint64
	stride atomic.Uint64 // one unit in so many is sampled; zero for none
	// refused is the units of writes that will be sent again.
	refused atomic.Uint64

	mu     sync.Mutex
	sample []Request
	taken  [NumKinds]uint64
}

// Count adds a request that costs so many units, and reports whether to Record it.
func (m *Meter) Count(kind Kind, units int) bool {
	n, stride := m.counts[kind].Add(uint64(units)), m.stride.Load()
	// Hashed, because a fixed stride would see only some keys of a periodic load.
	return stride != 0 && (n*0x9e3779b97f4a7c15>>32)*stride>>32 < uint64(units)
}

// Refuse takes back a write that was counted, because it will be counted again when it is retried.
func (m *Meter) Refuse(units int) { m.refused.Add(uint64(units)) }

// Record adds a copy of a request's keys to the sample.
func (m *Meter) Record(r Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	stride := m.stride.Load()
	if stride == 0 {
		return
	}
	prefix := func(key []byte) []byte { return bytes.Clone(key[:min(len(key), keyBytesMax)]) }
	r.First, r.Last, r.Lease = prefix(r.First), prefix(r.Last), prefix(r.Lease)
	r.surplus = max(0, float64(r.Units)/float64(stride)-1)
	m.sample = append(m.sample, r)
	if len(m.sample) == SampleMax {
		m.stride.Store(0)
	}
}

// Take returns the units counted since the last call, without refused ones.
func (m *Meter) Take() (counts [NumKinds]uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for kind := range counts {
		if m.counts[kind].Load() != 0 {
			counts[kind] = m.counts[kind].Swap(0)
			m.taken[kind] += counts[kind]
		}
	}
	if m.refused.Load() != 0 {
		counts[Write] -= min(counts[Write], m.refused.Swap(0))
	}
	return counts
}

// Totals returns all units ever counted, whether taken or not.
func (m *Meter) Totals() (totals [NumKinds]uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for kind := range totals {
		totals[kind] = m.taken[kind] + m.counts[kind].Load()
	}
	return totals
}

// StartSample begins a sample of about the next so many units.
func (m *Meter) StartSample(units uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sample = nil
	m.stride.Store(max(1, units/SampleMax))
}

// Sampled returns the size of the sample so far.
func (m *Meter) Sampled() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.sample)
}

// EndSample returns the sample, oldest request first.
func (m *Meter) EndSample() []Request {
	m.mu.Lock()
	defer m.mu.Unlock()
	sample := m.sample
	m.sample = nil
	m.stride.Store(0)
	return sample
}

package pd

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/btree"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// Machine is pd's replicated state: the order of the store, the directory of regions and stores,
// and the counter of ids. It is a pure state machine; its owner calls it from one goroutine.
// Members that applied the same log are equal, and so are their encodings.
type Machine struct {
	core      *order.Core
	clusterID uint64
	mode      pdpb.Mode
	booted    bool
	nextID    uint64
	version   uint64 // of the directory
	regions   map[pdpb.RegionID]pdpb.Descriptor
	byStart   *btree.BTreeG[pdpb.Descriptor] // ordered by start key; the spans do not overlap
	stores    map[raftid.StoreID]pdpb.Store
	fence     pdpb.Fence // as of which settings are
	settings  map[string][]byte
	cluster   *pdpb.Cluster // nil at level 1; stores mirrors its members
	changedAt pdpb.Cut      // of the directory's version; zero at level 1
	// picture is what was asked for last, nil before, and news what has changed since.
	picture *order.Directory
	news    []*order.Directory
}

// NewMachine returns the state before any entry.
func NewMachine() *Machine {
	return &Machine{
		core:    order.NewCore(),
		regions: map[pdpb.RegionID]pdpb.Descriptor{},
		byStart: btree.NewG(16, startLess),
		stores:  map[raftid.StoreID]pdpb.Store{},

		settings: map[string][]byte{},
	}
}

func startLess(a, b pdpb.Descriptor) bool { return bytes.Compare(a.Span.Start, b.Span.Start) < 0 }

// Core is the order inside. Only the machine applies to it.
func (m *Machine) Core() *order.Core { return m.core }

// Bootstrapped says whether the cluster exists.
func (m *Machine) Bootstrapped() bool { return m.booted }

// Result is what an entry did.
type Result struct {
	// Cut is set when the entry was a cut.
	Cut *order.CutResult
	// Bootstrap is set when the entry was a Bootstrap; false says that it came second and was
	// ignored.
	Bootstrap *bool
}

// String prints the result.
func (r Result) String() string {
	switch {
	case r.Cut != nil:
		return r.Cut.String()
	case r.Bootstrap != nil && *r.Bootstrap:
		return "bootstrapped\n"
	case r.Bootstrap != nil:
		return "already bootstrapped\n"
	}
	return "nothing\n"
}

// Apply applies one entry of pd's log. An error says that the bytes are no entry this version
// knows; the caller must stop: other members may have understood it.
func (m *Machine) Apply(data []byte) (Result, error) {
	e, err := DecodeEntry(data)
	if err != nil {
		return Result{}, err
	}
	return m.apply(e), nil
}

func (m *Machine) apply(e *Entry) Result {
	if e.Bootstrap != nil {
		ok := m.bootstrap(e.Bootstrap)
		return Result{Bootstrap: &ok}
	}
	if e.Drop {
		return Result{}
	}
	table, res := m.cluster, m.core.Apply(e.Cut)
	m.interruptMerges(&res)
	for i := range res.Splits {
		m.split(&res.Splits[i])
	}
	for _, d := range res.PeerChanges {
		m.setPeers(d)
	}
	for i := range e.Cut.Events {
		if ev, out := &e.Cut.Events[i], &res.Events[i]; isMergeStep(ev) {
			if out.Refusal = m.mergeStep(ev.Command, &res); out.Refusal != 0 {
				out.Outcome = order.Refused
			}
			out.Cluster = m.cluster
		} else if isRecoveryStep(ev) {
			m.recoveryStep(ev.Command, &res, out)
		} else {
			m.event(ev, out)
		}
	}
	if m.cluster != table {
		m.core.AbortMerges(m.cluster.Merges, &res)
	}
	return Result{Cut: &res}
}

// bootstrap creates the cluster, once. What a Bootstrap says was checked before it was proposed
// (Bootstrap.Check), and decoding checked it again.
func (m *Machine) bootstrap(b *Bootstrap) bool {
	if m.booted {
		return false
	}
	m.booted, m.clusterID, m.mode = true, b.ClusterID, b.Mode
	if b.Restored.ID != 0 {
		m.core.Restore(b.Restored)
		m.fence = m.core.Mark().Fence
		for _, s := range b.Settings {
			m.settings[s.Name] = s.Value
		}
	}
	m.nextID = uint64(raftid.FirstRegion)
	for _, s := range b.Stores {
		m.stores[s.ID] = s
	}
	for _, r := range b.Regions {
		m.addRegion(r)
		m.nextID = max(m.nextID, uint64(r.ID)+1)
		for _, p := range r.Peers {
			m.nextID = max(m.nextID, uint64(p.Replica)+1)
		}
	}
	m.changed()
	m.picture, m.news = nil, nil // all of it is new
	return true
}

func (m *Machine) addRegion(r pdpb.Descriptor) {
	m.regions[r.ID] = r
	m.byStart.ReplaceOrInsert(r)
	m.core.AddRegion(&r)
}

// split gives a part of a region to another one. Its replicas do the same when they apply the entry.
func (m *Machine) split(s *order.Split) {
	d := m.regions[s.Region]
	if !d.CanSplit(s.Key) {
		panic(fmt.Sprintf("pd: region %v was split at %q (I9)", &d, s.Key))
	}
	left, right := d.Split(s.Key, s.Child, s.Index, s.Term)
	right.AutoSplit = s.Auto
	m.regions[left.ID] = left
	m.byStart.ReplaceOrInsert(left)
	m.addRegion(right)
	m.changed(left, right)
}

// changed makes a new version of the directory, in which some regions are other ones, by start key.
func (m *Machine) changed(regions ...pdpb.Descriptor) *order.Directory {
	m.version++
	c := &order.Directory{Version: m.version, Base: m.version - 1, ClusterID: m.clusterID, Mode: m.mode, Regions: regions}
	if m.cluster != nil {
		m.changedAt = m.core.Mark().Cut
		c.Cluster, c.Cut = m.cluster, m.changedAt
	}
	if m.picture != nil { // nobody asks while the log is replayed
		c.Stores = m.storesList()
		m.news = append(m.news, c)
	}
	return c
}

// event does what the order does not know of.
func (m *Machine) event(e *order.Event, res *order.EventResult) {
	switch e.Kind {
	case order.EventAllocIDs:
		if !m.booted || e.N == 0 || e.N > order.AllocIDsMax {
			res.Outcome = order.Refused
			return
		}
		res.FirstID = m.nextID
		m.nextID += e.N
	case order.EventCluster:
		m.tableEvent(e, res)
	case order.EventRegisterStore:
		if m.cluster != nil {
			m.tableEvent(e, res)
			return
		}
		if !m.booted || e.Store.ID == 0 {
			res.Outcome = order.Refused
			return
		}
		if old, ok := m.stores[e.Store.ID]; ok && old.String() == e.Store.String() {
			return
		}
		m.stores[e.Store.ID] = e.Store
		m.changed()
	case order.EventRaiseFence:
		if res.Outcome != order.Done {
			return
		}
		for _, s := range e.Settings {
			if s.Value == nil {
				delete(m.settings, s.Name)
			} else {
				m.settings[s.Name] = s.Value
			}
		}
		m.fence = res.Mark.Fence
		c := m.changed()
		c.Fence, c.Settings = m.fence, m.settingsList()
	}
}

func (m *Machine) storesList() []pdpb.Store {
	list := make([]pdpb.Store, 0, len(m.stores))
	for _, id := range slices.Sorted(maps.Keys(m.stores)) {
		list = append(list, m.stores[id])
	}
	return list
}

// settingsList returns the settings by name.
func (m *Machine) settingsList() []pdpb.Setting {
	list := make([]pdpb.Setting, 0, len(m.settings))
	for _, name := range slices.Sorted(maps.Keys(m.settings)) {
		list = append(list, pdpb.Setting{Name: name, Value: m.settings[name]})
	}
	return list
}

// Region returns a region's descriptor.
func (m *Machine) Region(id pdpb.RegionID) (pdpb.Descriptor, bool) {
	r, ok := m.regions[id]
	return r, ok
}

// Version is the directory's.
func (m *Machine) Version() uint64 { return m.version }

// Directory returns the picture of the current version; it is made once for each version, from the one before.
func (m *Machine) Directory() *order.Directory {
	if len(m.news) > 0 {
		m.picture = m.picture.With(m.news...)
		m.news = nil
	}
	if m.picture == nil {
		d := &order.Directory{Version: m.version, ClusterID: m.clusterID, Mode: m.mode, Cluster: m.cluster, Cut: m.changedAt}
		d.Regions = make([]pdpb.Descriptor, 0, m.byStart.Len())
		m.byStart.Ascend(func(r pdpb.Descriptor) bool {
			d.Regions = append(d.Regions, r)
			return true
		})
		d.Stores = m.storesList()
		d.Fence, d.Settings = m.fence, m.settingsList()
		m.picture = d
	}
	return m.picture
}

// machineVersion: V1 had no settings.
const machineVersion = 2

// machineWithMembers is the version from level 2 on.
const machineWithMembers = 3

// AppendState appends the encoding of the whole state.
func (m *Machine) AppendState(b []byte) []byte {
	if m.cluster == nil {
		b = append(b, machineVersion)
	} else {
		b = m.cluster.Append(append(b, machineWithMembers))
		b = binary.AppendUvarint(b, uint64(m.changedAt))
	}
	b = pdpb.AppendBool(b, m.booted)
	b = binary.AppendUvarint(b, m.clusterID)
	b = append(b, byte(m.mode))
	b = binary.AppendUvarint(b, m.nextID)
	b = binary.AppendUvarint(b, m.version)
	b = binary.AppendUvarint(b, uint64(m.byStart.Len()))
	m.byStart.Ascend(func(r pdpb.Descriptor) bool {
		b = r.Append(b)
		return true
	})
	b = binary.AppendUvarint(b, uint64(len(m.stores)))
	for _, id := range slices.Sorted(maps.Keys(m.stores)) {
		s := m.stores[id]
		b = s.Append(b)
	}
	b = pdpb.AppendSettings(binary.AppendUvarint(b, uint64(m.fence)), m.settingsList())
	return m.core.AppendState(b)
}

// LoadMachine decodes what AppendState wrote.
func LoadMachine(b []byte) (*Machine, error) {
	d := pdpb.NewDec(b)
	m := NewMachine()
	version := d.Byte()
	switch version {
	case 1, machineVersion:
	case machineWithMembers:
		m.cluster, m.changedAt = d.Cluster(), pdpb.Cut(d.Uvarint())
	default:
		d.Fail("version %d, want at most %d", version, machineWithMembers)
	}
	m.booted, m.clusterID, m.mode = d.Bool(), d.Uvarint(), pdpb.Mode(d.Byte())
	m.nextID, m.version = d.Uvarint(), d.Uvarint()
	for n := d.Len(9); n > 0 && d.Err() == nil; n-- {
		r := d.Descriptor()
		m.regions[r.ID] = r
		m.byStart.ReplaceOrInsert(r)
	}
	for n := d.Len(5); n > 0 && d.Err() == nil; n-- {
		s := d.Store()
		m.stores[s.ID] = s
	}
	if version > 1 {
		m.fence = pdpb.Fence(d.Uvarint())
		for _, s := range d.Settings() {
			m.settings[s.Name] = s.Value
		}
	}
	m.core = order.ReadCore(d)
	if err := d.Done(); err != nil {
		return nil, fmt.Errorf("pd: state of the placement group: %w", err)
	}
	if m.core.Regions() != len(m.regions) || m.byStart.Len() != len(m.regions) {
		return nil, fmt.Errorf("pd: state of the placement group: %w: %d regions in the directory, %d ordered", pdpb.ErrCorrupt, len(m.regions), m.core.Regions())
	}
	return m, nil
}

// String prints the whole state.
func (m *Machine) String() string {
	var b strings.Builder
	b.WriteString(m.Directory().String())
	fmt.Fprintf(&b, "  next-id %d\n", m.nextID)
	b.WriteString(m.core.String())
	return b.String()
}

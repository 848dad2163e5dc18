package randomhistory

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Recording is what clients could see of a store. Each fact is a line of text, which is how a
// difference is shown.
type Recording struct {
	Revision int64
	// Oldest is the oldest readable revision: that of the last compaction, or 1.
	Oldest int64
	// Ranges has the keys and counts of each revision from Oldest on.
	Ranges map[int64][]string
	// Events has the events of each revision from EventsFrom on, with their previous values. Of
	// several changes of a key in a revision only the last is kept, as in Braid.
	Events     map[int64][]string
	EventsFrom int64
	// Leases has each lease's granted TTL and keys. Auth has the users, roles and valid logins.
	Leases, Auth []string
	// KeysOnly says that Leases and Auth are unknown, and not to be compared.
	KeysOnly bool
	// noTTLs says that Leases has only the ids.
	noTTLs bool
}

// WithoutTTLs returns the recording as Await can compare it with a standby, which lists its leases but refuses to
// describe them. Their keys still show in the ranges.
func (r Recording) WithoutTTLs() Recording {
	r.Leases, r.noTTLs = slices.Clone(r.Leases), true
	for i, line := range r.Leases {
		r.Leases[i], _, _ = strings.Cut(line, " granted")
	}
	slices.Sort(r.Leases)
	return r
}

// Until returns the history up to rev. Leases and users have no history, so they are left out.
func (r Recording) Until(rev int64) Recording {
	r.Revision, r.KeysOnly = rev, true
	return r
}

// Since returns the history that a copy has if it began with a snapshot without history at rev.
// Such a snapshot does not have the events of its own revision.
func (r Recording) Since(rev int64) Recording {
	if rev >= r.Oldest {
		r.Oldest, r.EventsFrom = rev, rev+1
	}
	return r
}

// Diff returns an error that describes the first difference, or nil.
func Diff(want, got Recording) error {
	if err := diffHead(want, got); err != nil {
		return err
	}
	for rev := want.Oldest; rev <= want.Revision; rev++ {
		if err := DiffAt(want, rev, got, rev); err != nil {
			return err
		}
		if rev >= max(want.EventsFrom, got.EventsFrom) {
			if err := diffLines(fmt.Sprint("events of revision ", rev), want.Events[rev], got.Events[rev]); err != nil {
				return err
			}
		}
	}
	return nil
}

// DiffAt compares the keys of one revision of each, for a copy whose revision was raised.
func DiffAt(want Recording, wantRev int64, got Recording, gotRev int64) error {
	if want.Ranges[wantRev] == nil || got.Ranges[gotRev] == nil {
		return fmt.Errorf("revision %d of the original or %d of the copy was not recorded", wantRev, gotRev)
	}
	return diffLines(fmt.Sprint("keys at revision ", wantRev), want.Ranges[wantRev], got.Ranges[gotRev])
}

// DiffLeasesAndAuth compares only the state that has no history.
func DiffLeasesAndAuth(want, got Recording) error {
	if err := diffLines("leases", want.Leases, got.Leases); err != nil {
		return err
	}
	return diffLines("users and roles", want.Auth, got.Auth)
}

func diffHead(want, got Recording) error {
	switch {
	case want.Revision != got.Revision:
		return fmt.Errorf("the revision is %d, want %d", got.Revision, want.Revision)
	case want.Oldest != got.Oldest:
		return fmt.Errorf("the oldest readable revision is %d, want %d", got.Oldest, want.Oldest)
	case want.KeysOnly || got.KeysOnly:
		return nil
	}
	return DiffLeasesAndAuth(want, got)
}

func diffLines(what string, want, got []string) error {
	line := func(lines []string, i int) string {
		if i < len(lines) {
			return lines[i]
		}
		return "nothing"
	}
	for i := range max(len(want), len(got)) {
		if line(want, i) != line(got, i) {
			return fmt.Errorf("%s differ at line %d of %d:\nwant %s\ngot  %s", what, i+1, len(want), line(want, i), line(got, i))
		}
	}
	return nil
}

// Summary counts what was recorded, so that a test can show that it compared something.
func (r Recording) Summary() string {
	events := len(slices.Concat(slices.Collect(maps.Values(r.Events))...))
	return fmt.Sprintf("revisions %d to %d, %d events, %d leases, %d facts about users", r.Oldest, r.Revision, events, len(r.Leases), len(r.Auth))
}

func describe(kv *mvccpb.KeyValue) string {
	if kv == nil {
		return "none"
	}
	return fmt.Sprintf("%q create %d mod %d version %d lease %d, %d bytes with CRC %08x",
		kv.Key, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease, len(kv.Value), crc32.ChecksumIEEE(kv.Value))
}

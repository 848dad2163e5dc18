package auth

import (
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"braid/pd/pdpb"
)

// State is what AuthStatus reports. Enabling authentication does not raise the revision, so a change shows only in both.
type State struct {
	Enabled  bool
	Revision uint64
}

// StateOf returns the state of the users and roles in settings.
func StateOf(settings []pdpb.Setting) State {
	r := newRecords(settings)
	return State{r.UnsafeReadAuthEnabled(), max(r.UnsafeReadAuthRevision(), 1)} // etcd's store begins at 1
}

// Before reports whether s is an earlier state of the same cluster than o.
func (s State) Before(o State) bool {
	return s.Revision < o.Revision || s.Revision == o.Revision && !s.Enabled && o.Enabled
}

// IsRecord reports whether a setting is a record of one of etcd's auth buckets.
func IsRecord(name string) bool {
	return name == enabledName || name == revisionName || strings.HasPrefix(name, userPrefix) || strings.HasPrefix(name, rolePrefix)
}

// Records returns the users and roles among settings, by name. That is all of them that a copy of a cluster gets: alarms
// are about the original's members.
func Records(settings []pdpb.Setting) []pdpb.Setting {
	settings = slices.DeleteFunc(slices.Clone(settings), func(s pdpb.Setting) bool { return !IsRecord(s.Name) })
	slices.SortFunc(settings, func(a, b pdpb.Setting) int { return strings.Compare(a.Name, b.Name) })
	return settings
}

// AlarmOf returns the alarm that a setting raises, or nil.
func AlarmOf(s pdpb.Setting) *pb.AlarmMember {
	a := &pb.AlarmMember{}
	if name, ok := strings.CutPrefix(s.Name, alarmPrefix); !ok || proto.Unmarshal([]byte(name), a) != nil {
		return nil
	}
	return a
}

// Mirror returns the changes that give current the users and roles of source.
func Mirror(current, source []pdpb.Setting) []pdpb.Setting {
	edit := newRecords(current).edit()
	edit.UnsafeSaveAuthEnabled(StateOf(source).Enabled) // ends all tokens if that disables authentication
	for name := range edit.values {
		if IsRecord(name) {
			delete(edit.values, name)
		}
	}
	for _, s := range source {
		if IsRecord(s.Name) {
			edit.values[s.Name] = s.Value
		}
	}
	return edit.changes()
}

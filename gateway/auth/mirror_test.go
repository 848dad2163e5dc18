package auth

import (
	"slices"
	"testing"

	"braid/pd/pdpb"
)

func TestMirror(t *testing.T) {
	current := []pdpb.Setting{{Name: alarmPrefix + "x", Value: []byte{}}, {Name: enabledName, Value: []byte{1}}, {Name: userPrefix + "old", Value: []byte{1}},
		{Name: userPrefix + "same", Value: []byte{2}}, {Name: "other/state", Value: []byte{3}}}
	source := []pdpb.Setting{{Name: alarmPrefix + "y", Value: []byte{}}, {Name: enabledName, Value: []byte{0}}, {Name: rolePrefix + "new", Value: []byte{4}},
		{Name: userPrefix + "same", Value: []byte{2}}}
	want := []pdpb.Setting{{Name: enabledName, Value: []byte{0}}, {Name: disabledName, Value: []byte{1}}, {Name: rolePrefix + "new", Value: []byte{4}}, {Name: userPrefix + "old"}}
	if got := Mirror(current, source); !slices.EqualFunc(got, want, func(a, b pdpb.Setting) bool { return a.Name == b.Name && slices.Equal(a.Value, b.Value) }) {
		t.Errorf("%q, want %q", got, want)
	}
}

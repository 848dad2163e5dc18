package auth

import "testing"

// Earlier releases had no limit.
func TestOversizedRolesCanStillBeEdited(t *testing.T) {
	large := make([]byte, recordsBytesMax+2)
	for size, refused := range map[int]bool{recordsBytesMax: false, recordsBytesMax + 1: false, recordsBytesMax + 2: true} {
		r := records{before: map[string][]byte{rolePrefix + "r": large[:recordsBytesMax+1]}, values: map[string][]byte{rolePrefix + "r": large[:size]}}
		if err := r.checkSize(); (err != nil) != refused {
			t.Errorf("an edit to %d bytes: %v", size, err)
		}
	}
}

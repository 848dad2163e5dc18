package auth

import (
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// recordsBytesMax bounds all users and roles together. A role travels whole in one entry of PD's log, and all of them
// in one peer message, which may have 256 MiB. This is a quarter of that.
const recordsBytesMax = 64 << 20

var errRecordsTooLarge = status.Errorf(codes.ResourceExhausted, "braid: users and roles may take at most %d MiB in total", recordsBytesMax>>20)

// checkSize refuses an edit that grows users and roles beyond their limit. Earlier releases had none, so an edit
// that does not grow them always passes.
func (r *records) checkSize() error {
	if size := usersAndRolesBytes(r.values); size > recordsBytesMax && size > usersAndRolesBytes(r.before) {
		return errRecordsTooLarge
	}
	return nil
}

func usersAndRolesBytes(values map[string][]byte) (size int) {
	for name, value := range values {
		if strings.HasPrefix(name, userPrefix) || strings.HasPrefix(name, rolePrefix) {
			size += len(name) + len(value)
		}
	}
	return size
}

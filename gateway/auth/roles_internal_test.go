package auth

import (
	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"golang.org/x/crypto/bcrypt"

	"braid/pd/pdpb"
)

// ChangeAsEtcd returns what a change does to some settings without an editor, which maintains the approvals.
func ChangeAsEtcd(settings []pdpb.Setting, do func(etcdauth.AuthStore) error) ([]pdpb.Setting, error) {
	edit := newRecords(settings).edit()
	err := do(over(edit, nil, bcrypt.MinCost))
	return edit.changes(), err
}

package auth

import (
	"fmt"

	etcdauth "go.etcd.io/etcd/server/v3/auth"
	"go.uber.org/zap"
)

// CheckToken returns the error that New would for a Config.Token. It reads the key files that the token names.
func CheckToken(token string) error {
	if _, err := etcdauth.NewTokenProvider(zap.NewNop(), token, nil, 0); err != nil {
		return fmt.Errorf("--auth-token: %w", err)
	}
	return nil
}

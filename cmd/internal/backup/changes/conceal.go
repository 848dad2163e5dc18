package changes

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// Conceal replaces the cursor's hashes with keyed ones, which confirm no guess of a key or a value to anyone who lacks
// the secret. The result can be compared, but no stream can start from it. A concealed cursor stays as it is.
func (c Cursor) Conceal(secret string) Cursor {
	if c.Concealed() {
		return c
	}
	c.Secret = secretName(secret)
	c.Puts = keyedHash(secret, fmt.Sprint("puts ", c.Revision, c.Puts))
	c.Deletes = keyedHash(secret, fmt.Sprint("deletes ", c.Revision, c.Deletes))
	return c
}

// Concealed reports whether the cursor is a result of Conceal.
func (c Cursor) Concealed() bool { return c.Secret != 0 }

// ConcealedWith reports whether Conceal used this secret.
func (c Cursor) ConcealedWith(secret string) bool { return c.Secret == secretName(secret) }

func secretName(secret string) uint64 { return keyedHash(secret, "name") | 1 }

func keyedHash(secret, text string) uint64 {
	h := hmac.New(sha256.New, []byte(secret))
	h.Write([]byte(text))
	return binary.BigEndian.Uint64(h.Sum(nil))
}

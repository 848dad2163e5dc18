package objstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"

	"braid/cmd/internal/base/notation"
	"braid/raftstore/wal"
)

// Keys are age keys. The zero value stands for no encryption.
type Keys struct {
	public     []string // of the recipients, sorted
	recipients []age.Recipient
	identities []age.Identity
}

// LoadKeys parses public keys and, unless identityFile is empty, reads private keys. Objects are encrypted to all.
func LoadKeys(recipients []string, identityFile string) (Keys, error) {
	var k Keys
	for _, text := range recipients {
		k.public = append(k.public, strings.TrimSpace(text))
	}
	if identityFile != "" {
		if err := k.readIdentities(identityFile); err != nil {
			return Keys{}, err
		}
	}
	slices.Sort(k.public)
	k.public = slices.Compact(k.public)
	for _, text := range k.public {
		// The text stays out of the error: it may be a private key.
		//lint:ignore SA1019 Its successor refuses the X25519 keys of existing repositories.
		parsed, err := age.ParseRecipients(strings.NewReader(text))
		if err != nil || len(parsed) != 1 {
			return Keys{}, errors.New(`a recipient is not a valid age public key, which starts with "age1"; give the key itself, not a file`)
		}
		k.recipients = append(k.recipients, parsed...)
	}
	if k.Encrypts() {
		if _, err := age.Encrypt(io.Discard, k.recipients...); err != nil {
			return Keys{}, fmt.Errorf("the keys cannot be used together: %w", err)
		}
	}
	return k, nil
}

func (k *Keys) readIdentities(file string) error {
	if strings.Contains(strings.ToUpper(file), "AGE-SECRET-KEY-") {
		return errors.New("got a private key instead of the name of an identity file")
	}
	text, err := notation.ReadText(file)
	if err != nil {
		return fmt.Errorf("failed to read the identity file: %w", err)
	}
	// The parser takes spaces for part of a key.
	lines := strings.FieldsFunc(text, func(r rune) bool { return r == '\r' || r == '\n' })
	for i := range lines {
		lines[i] = strings.TrimSpace(lines[i])
	}
	// The parser's error may quote the file.
	if k.identities, err = age.ParseIdentities(strings.NewReader(strings.Join(lines, "\n"))); err != nil {
		return fmt.Errorf(`%s is not an age identity file: it must have only private keys ("AGE-SECRET-KEY-...") and comments`, file)
	}
	for _, id := range k.identities {
		switch id := id.(type) {
		case *age.X25519Identity:
			k.public = append(k.public, id.Recipient().String())
		case *age.HybridIdentity:
			k.public = append(k.public, id.Recipient().String())
		default:
			return fmt.Errorf("%s has a key of the unsupported type %T", file, id)
		}
	}
	return nil
}

// Encrypts reports whether there is any key.
func (k Keys) Encrypts() bool { return len(k.recipients) > 0 }

// Decrypts reports whether there is a private key.
func (k Keys) Decrypts() bool { return len(k.identities) > 0 }

// Recipients returns the public keys, sorted.
func (k Keys) Recipients() []string { return slices.Clone(k.public) }

// GenerateKey writes a new private key to an identity file, which must not exist, and returns the public key.
func GenerateKey(file string) (recipient string, err error) {
	//lint:ignore SA1019 age cannot encrypt to a post-quantum key together with a repository's X25519 keys.
	id, err := age.GenerateX25519Identity()
	if err != nil {
		return "", err
	}
	f, err := os.OpenFile(file, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return "", err
	}
	_, err = fmt.Fprintf(f, "# public key: %s\n%s\n", id.Recipient(), id)
	if err := errors.Join(err, f.Sync(), f.Close(), wal.OS.SyncDir(filepath.Dir(file))); err != nil {
		return "", errors.Join(err, os.Remove(file))
	}
	return id.Recipient().String(), nil
}

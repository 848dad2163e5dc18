package objstore

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
)

// Errors of Open on an encrypted store.
var (
	ErrKeyMissing   = errors.New("it is encrypted, and no identity file was given")
	ErrWrongKey     = errors.New("wrong key: it was not encrypted to any key in the identity file, or its header is damaged")
	ErrNotEncrypted = errors.New("it is not encrypted, but a key was given")
)

// ageMagic starts every encrypted object.
const ageMagic = "age-encryption.org/"

// Encrypted returns a view of s in which each object is an age file. Names, sizes and times stay visible.
// With zero keys it writes plain objects, and refuses to open encrypted ones.
func Encrypted(s Store, k Keys) Store { return encrypted{s, k} }

type encrypted struct {
	Store
	keys Keys
}

func (e encrypted) Create(ctx context.Context, name string) (Writer, error) {
	w, err := e.Store.Create(ctx, name)
	if err != nil || !e.keys.Encrypts() {
		return w, err
	}
	plain, err := age.Encrypt(w, e.keys.recipients...)
	if err != nil {
		return nil, errors.Join(err, w.Abort())
	}
	return encryptingWriter{w, plain}, nil
}

type encryptingWriter struct {
	Writer
	plain io.WriteCloser
}

func (w encryptingWriter) Write(p []byte) (int, error) { return w.plain.Write(p) }

func (w encryptingWriter) Commit() error {
	if err := w.plain.Close(); err != nil {
		return errors.Join(err, w.Abort())
	}
	return w.Writer.Commit()
}

func (e encrypted) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	stored, err := e.Store.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	plain, err := e.keys.Decrypt(stored)
	if err != nil {
		return nil, errors.Join(err, stored.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{plain, stored}, nil
}

// Encrypt returns data as Encrypted would store it, for callers that join several pieces in one object.
func (k Keys) Encrypt(data []byte) ([]byte, error) {
	if !k.Encrypts() {
		return data, nil
	}
	var out bytes.Buffer
	w, err := age.Encrypt(&out, k.recipients...)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(data)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}

// Decrypt reverses Encrypt, with the errors of Open on an encrypted store.
func (k Keys) Decrypt(stored io.Reader) (io.Reader, error) {
	r := bufio.NewReader(stored)
	start, err := r.Peek(len(ageMagic))
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	switch isAge := string(start) == ageMagic; {
	case !isAge && k.Encrypts():
		return nil, ErrNotEncrypted
	case !isAge:
		return r, nil
	case !k.Decrypts():
		return nil, ErrKeyMissing
	}
	plain, err := age.Decrypt(r, k.identities...)
	if _, wrong := errors.AsType[*age.NoIdentityMatchError](err); wrong {
		return nil, ErrWrongKey
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF // callers take io.EOF for a regular end
	}
	if err != nil {
		return nil, fmt.Errorf("failed to decrypt: %w", err)
	}
	return plain, nil
}

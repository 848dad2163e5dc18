package objstore

import (
	"bufio"
	"bytes"
	"errors"
	"io"

	"filippo.io/age"
)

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
func (k Keys) Decrypt(r io.Reader) (io.Reader, error) {
	return encrypted{keys: k}.decrypt(bufio.NewReader(r))
}

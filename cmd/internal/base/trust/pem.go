package trust

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// encodingBytes are the byte order marks of UTF-8 and UTF-16, and the upper halves of UTF-16's characters.
var encodingBytes = strings.NewReplacer("\xef\xbb\xbf", "", "\xff\xfe", "", "\xfe\xff", "", "\x00", "")

// PlainPEM undoes the encoding in which an editor saved a PEM file. pem.Decode silently skips the block after a byte
// order mark, and a concatenation of such files has several.
func PlainPEM(content []byte) []byte { return []byte(encodingBytes.Replace(string(content))) }

// decodePEM is stricter than pem.Decode, which skips damaged and incomplete blocks.
func decodePEM(content []byte) (blocks []*pem.Block, err error) {
	const begin, end = "-----BEGIN", "-----END"
	content = PlainPEM(content)
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		blocks = append(blocks, block)
	}
	var begun, ended int
	for line := range bytes.Lines(content) {
		switch {
		case bytes.HasPrefix(bytes.TrimSpace(line), []byte("#")): // a block may be commented out
		case bytes.HasPrefix([]byte(begin), line): // the file ends within this marker
			begun++
		default:
			begun += bytes.Count(line, []byte(begin))
			ended += bytes.Count(line, []byte(end))
		}
	}
	if found := max(begun, ended); found > len(blocks) {
		return nil, fmt.Errorf("has a damaged or incomplete PEM block (%d of %d are readable)", len(blocks), found)
	}
	return blocks, nil
}

// parseCertificates skips other blocks, because a file may hold the key too. Its errors follow the file's name.
func parseCertificates(content []byte) (list []*x509.Certificate, err error) {
	blocks, err := decodePEM(content)
	if err != nil {
		return nil, err
	}
	for i, block := range blocks {
		if !strings.HasSuffix(block.Type, "CERTIFICATE") {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("has an invalid certificate in PEM block %d: %w", i+1, err)
		}
		list = append(list, cert)
	}
	if len(list) == 0 {
		return nil, errors.New("holds no certificate in PEM format")
	}
	return list, nil
}

// authorities is the content of a CA file. A nil pointer stands for no file.
type authorities struct {
	list []*x509.Certificate
	pool *x509.CertPool
}

func (a *authorities) certificates() []*x509.Certificate {
	if a == nil {
		return nil
	}
	return a.list
}

func (a *authorities) certPool() *x509.CertPool {
	if a == nil {
		return nil
	}
	return a.pool
}

func parseAuthorities(content []byte) (*authorities, error) {
	list, err := parseCertificates(content)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	for _, cert := range list {
		pool.AddCert(cert)
	}
	return &authorities{list, pool}, nil
}

// keyPair is the content of a certificate file and its key file.
type keyPair struct {
	tls.Certificate
	chain []*x509.Certificate
}

func parseKeyPair(cert, key []byte) (*keyPair, error) {
	chain, err := parseCertificates(cert)
	if err != nil {
		return nil, err
	}
	// etcd's library checks the unchanged files at a start, so a reload must not accept more than that.
	pair, err := tls.X509KeyPair(cert, key)
	if err == nil {
		pair, err = tls.X509KeyPair(PlainPEM(cert), key)
	}
	if err != nil && len(PlainPEM(cert))+len(PlainPEM(key)) < len(cert)+len(key) {
		return nil, fmt.Errorf("and its key must be saved without a byte order mark: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("does not work with its key: %w", err)
	}
	return &keyPair{pair, chain}, nil
}

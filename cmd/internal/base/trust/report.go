package trust

import (
	"crypto/x509"
	"fmt"
	"os"
	"slices"
)

// Problem is a file that has become unusable since the node started.
type Problem struct {
	Err error // names the file
	// Refusing says that new connections fail. Otherwise they use the file's previous content.
	Refusing bool
}

// Problems reads all files again. A nil receiver has none.
func (f *Files) Problems() []Problem {
	if f == nil {
		return nil
	}
	pairs, cas, lists := f.all()
	return slices.Concat(problemsOf(pairs, false), problemsOf(cas, false), problemsOf(lists, true))
}

func (f *Files) all() ([]*reloader[keyPair], []*reloader[authorities], []*reloader[revocations]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.pairs, f.cas, f.lists // they only grow
}

func problemsOf[T any](files []*reloader[T], refusing bool) (problems []Problem) {
	for _, r := range files {
		if _, err := r.load(); err != nil {
			problems = append(problems, Problem{err, refusing})
		}
	}
	return problems
}

// inUse returns the certificates that a handshake would take from a file. A nil receiver only reads the file.
func (f *Files) inUse(path string, isCAs bool) ([]*x509.Certificate, error) {
	if f != nil {
		pairs, cas, _ := f.all()
		if pair := currentOf(pairs, path); pair != nil && !isCAs {
			return pair.chain, nil
		}
		if found := currentOf(cas, path); found != nil && isCAs {
			return found.list, nil
		}
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	list, err := parseCertificates(content)
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return list, nil
}

func currentOf[T any](files []*reloader[T], path string) *T {
	for _, r := range files {
		if r.paths[0] == path {
			return r.current()
		}
	}
	return nil
}

// Peer returns what a member shows to its peers, and the CAs by which it verifies them. Each is a concatenation of
// certificates in DER format.
func (c Certificates) Peer() (chains [][]byte, cas []byte) {
	for _, f := range c.Files() {
		if !f.Peer {
			continue
		}
		list, err := c.Loaded.inUse(f.Path, f.CAs)
		if err != nil {
			continue // Read logs it
		}
		var der []byte
		for _, cert := range list {
			der = append(der, cert.Raw...)
		}
		if f.CAs {
			cas = der
		} else {
			chains = append(chains, der)
		}
	}
	return chains, cas
}

package trust

import (
	"bytes"
	"crypto/x509"
	"slices"
	"sync"
)

// subjectsMax bounds the memory of UsedCAs. Clients share few CAs, so a sample finds them.
const subjectsMax = 4096

// UsedCAs learns from handshakes on which CAs a listener's clients depend. A CA file alone cannot say that. The zero
// value is ready, and a nil pointer learns nothing.
type UsedCAs struct {
	mu sync.Mutex
	// bySubject lets a client that moves to another CA release the old one.
	bySubject map[string]*x509.Certificate
}

// observe notes the CA with whose expiry the last of a client's verified chains would fail.
func (u *UsedCAs) observe(chains [][]*x509.Certificate) {
	if u == nil || len(chains) == 0 {
		return
	}
	var weakest []*x509.Certificate
	for _, chain := range chains {
		cas := chain[min(1, len(chain)-1):] // a certificate may be trusted by itself
		weakest = append(weakest, slices.MinFunc(cas, byExpiry))
	}
	subject := string(chains[0][0].RawSubject)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.bySubject == nil || len(u.bySubject) >= subjectsMax && u.bySubject[subject] == nil {
		u.bySubject = map[string]*x509.Certificate{}
	}
	u.bySubject[subject] = slices.MaxFunc(weakest, byExpiry)
}

// among returns the CAs of a file that clients depend on. Of one that was renewed, it returns the latest certificate.
func (u *UsedCAs) among(cas []*x509.Certificate) (used []*x509.Certificate) {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, seen := range u.bySubject {
		same := slices.DeleteFunc(slices.Clone(cas), func(ca *x509.Certificate) bool {
			return !bytes.Equal(ca.RawSubject, seen.RawSubject) || !bytes.Equal(ca.RawSubjectPublicKeyInfo, seen.RawSubjectPublicKeyInfo)
		})
		if len(same) > 0 {
			used = append(used, slices.MaxFunc(same, byExpiry))
		}
	}
	return used
}

package trust

import (
	"crypto/x509"
	"time"

	"go.uber.org/zap"
)

// Warn logs the certificates with which a node starts, but whose handshakes fail or soon will.
func (c Certificates) Warn(now time.Time) {
	for _, cert := range c.Read() {
		log := c.Logger.With(zap.String("flag", cert.Flag), zap.String("path", cert.Path))
		switch {
		case now.After(cert.NotAfter):
			log.Warn("certificate has expired", zap.Time("not-after", cert.NotAfter))
		case now.Before(cert.NotBefore):
			log.Warn("certificate is not valid yet", zap.Time("not-before", cert.NotBefore))
		case cert.Expiring(now):
			log.Warn("certificate expires soon", zap.Time("not-after", cert.NotAfter))
		}
	}
	for _, f := range c.Files() {
		if f.CAs || f.Counterpart == "" {
			continue
		}
		var cas []*x509.Certificate
		chain, err := c.Loaded.inUse(f.Path, false)
		if err == nil {
			cas, err = c.Loaded.inUse(f.Counterpart, true)
		}
		if err == nil && !Trusts(cas, chain) { // Read has logged an error
			c.Logger.Warn("certificate's issuer is missing from --peer-trusted-ca-file; peers with the same file would refuse it",
				zap.String("flag", f.Flag), zap.String("path", f.Path))
		}
	}
}

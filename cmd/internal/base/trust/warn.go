package trust

import (
	"slices"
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
		if !f.CAs {
			c.warnOfChain(f)
		}
	}
}

func (c Certificates) warnOfChain(f File) {
	chain, err := c.Loaded.inUse(f.Path, false)
	if err != nil {
		return // Read has logged it
	}
	log := c.Logger.With(zap.String("flag", f.Flag), zap.String("path", f.Path))
	for _, u := range f.URLs {
		if err := chain[0].VerifyHostname(u.Hostname()); err != nil && u.Scheme == "https" {
			log.Warn("certificate is not valid for an advertised URL", zap.String("url", u.String()), zap.Error(err))
		}
	}
	if name := chain[0].Subject.CommonName; len(f.CommonNames) > 0 && !slices.Contains(f.CommonNames, name) {
		log.Warn("certificate's common name is not in --peer-cert-allowed-cn; peers with the same flag would refuse it", zap.String("common-name", name))
	}
	if f.Counterpart == "" {
		return
	}
	if cas, err := c.Loaded.inUse(f.Counterpart, true); err == nil && !Trusts(cas, chain) {
		log.Warn("certificate's issuer is missing from --peer-trusted-ca-file; peers with the same file would refuse it")
	}
}

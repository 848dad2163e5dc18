package config

import (
	"fmt"
	"strconv"
	"strings"

	"go.uber.org/zap"
)

const whyV2 = "the v2 API is not served"

// legacyFlags are the flags of etcd 3.4 to 3.6 that 3.7 renamed or removed. Installers such as kubeadm and k3s
// still write them. They are accepted from every source and left out of the help text.
var legacyFlags = []Flag{
	promoted("backend-bbolt-freelist-type", String),
	promoted("bootstrap-defrag-threshold-megabytes", Uint),
	promoted("compact-hash-check-time", Duration),
	promoted("compaction-batch-limit", Int),
	promoted("compaction-sleep-interval", Duration),
	promoted("corrupt-check-time", Duration),
	promoted("distributed-tracing-address", String),
	promoted("distributed-tracing-instance-id", String),
	promoted("distributed-tracing-sampling-rate", Int),
	promoted("distributed-tracing-service-name", String),
	promoted("downgrade-check-time", Duration),
	promoted("enable-distributed-tracing", Bool),
	promoted("max-learners", Int),
	promoted("memory-mlock", Bool),
	promoted("peer-skip-client-san-verification", Bool),
	promoted("snapshot-catchup-entries", Uint),
	promoted("warning-apply-duration", Duration),
	promoted("warning-unary-request-duration", Duration),
	promoted("watch-progress-notify-interval", Duration),
	renamed("experimental-snapshot-catch-up-entries", "snapshot-catchup-entries", Uint), // its spelling in files
	renamed("log-output", "log-outputs", List),
	{Name: "debug", Kind: Bool, successor: &successor{flag: "log-level", ifTrue: "debug"}},

	gated("experimental-compact-hash-check-enabled", "CompactHashCheck"),
	gated("experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
	gated("experimental-enable-lease-checkpoint-persist", "LeaseCheckpointPersist"),
	gated("experimental-initial-corrupt-check", "InitialCorruptCheck"),
	gated("experimental-stop-grpc-service-on-defrag", "StopGRPCServiceOnDefrag"),
	gated("experimental-txn-mode-write-with-shared-buffer", "TxnModeWriteWithSharedBuffer"),

	{Name: "log-package-levels", Fate: Inert, Why: "--log-level applies to all packages"},
	{Name: "next-cluster-version-compatible", Kind: Bool, Fate: Inert, Why: whyDowngrade},
	{Name: "enable-v2", Kind: Bool, Fate: Inert, Why: whyV2},
	{Name: "experimental-enable-v2v3", Fate: Inert, Why: whyV2},
	{Name: "discovery", secret: true, value: text(func(c *Config) *string { return &c.Discovery.V2URL })},
	{Name: "discovery-proxy", secret: true, Fate: Inert, Why: whyV2},
	// YAML reads an unquoted off as false.
	{Name: "proxy", Default: "off", also: []string{"false"}, Fate: Later, Why: whyV2 + `; use "etcd gateway" or "etcd grpc-proxy" for v3 clients`},
	{Name: "proxy-dial-timeout", Kind: Uint, Fate: Inert, Why: whyV2},
	{Name: "proxy-failure-wait", Kind: Uint, Fate: Inert, Why: whyV2},
	{Name: "proxy-read-timeout", Kind: Uint, Fate: Inert, Why: whyV2},
	{Name: "proxy-refresh-interval", Kind: Uint, Fate: Inert, Why: whyV2},
	{Name: "proxy-write-timeout", Kind: Uint, Fate: Inert, Why: whyV2},
}

// successor is the current spelling of a legacy flag.
type successor struct {
	flag   string
	gate   string // the feature gate to set, if flag is feature-gates
	ifTrue string // the value that a boolean legacy flag stands for
}

func promoted(name string, kind Kind) Flag { return renamed("experimental-"+name, name, kind) }

func renamed(old, current string, kind Kind) Flag {
	return Flag{Name: old, Kind: kind, successor: &successor{flag: current}}
}

func gated(old, gate string) Flag {
	return Flag{Name: old, Kind: Bool, successor: &successor{flag: "feature-gates", gate: gate}}
}

// applyLegacy translates the renamed flags. It runs after all sources are read, so that the current spelling wins
// in any order.
func (p *Parsed) applyLegacy(c *Config) error {
	for i := range legacyFlags {
		old := &legacyFlags[i]
		v, given := p.given[old.Name]
		if !given || old.successor == nil {
			continue
		}
		s, current := old.successor, Lookup(old.successor.flag)
		_, overridden := p.given[s.flag]
		switch on, _ := strconv.ParseBool(v); { // booleans were checked when they were read
		case s.gate != "":
			_, overridden = c.FeatureGates[s.gate]
			v = fmt.Sprintf("%s=%t", s.gate, on)
		case s.ifTrue != "" && !on:
			continue
		case s.ifTrue != "":
			v = s.ifTrue
		}
		if overridden {
			p.warn(fmt.Sprintf("--%s is deprecated, and ignored because --%s sets the same option", old.Name, s.flag), zap.String("flag", old.Name))
			continue
		}
		p.warn(fmt.Sprintf("--%s is deprecated; using --%s=%s", old.Name, s.flag, v), zap.String("flag", old.Name))
		p.annotate(current, v)
		if s.gate != "" {
			v = strings.Join([]string{formatGates(c.FeatureGates), v}, ",")
		}
		if err := current.apply(c, v); err != nil {
			return fmt.Errorf("--%s: %w", old.Name, err)
		}
	}
	return nil
}

// legacyLoggerNote covers the default logger of etcd 3.4.
func legacyLoggerNote(v string) string {
	if v == "capnslog" {
		return "--logger=capnslog is deprecated; using zap"
	}
	return ""
}

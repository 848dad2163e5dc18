package embed

import (
	"errors"
	"net/url"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
)

// Values of Config.ClusterState.
const (
	ClusterStateFlagNew      = config.ClusterNew
	ClusterStateFlagExisting = config.ClusterExisting
)

// Config configures a node. Fields are named as in etcd's embed.Config. A zero field takes the default of its
// command-line flag. ETCD_* environment variables are not read.
type Config struct {
	Name string
	// Dir is the data directory; the default is Name + ".braid".
	Dir string

	ListenClientUrls    []url.URL
	AdvertiseClientUrls []url.URL
	ListenPeerUrls      []url.URL
	AdvertisePeerUrls   []url.URL

	// InitialCluster lists the first members as "name=peerURL,..."; the default is this member alone.
	InitialCluster      string
	InitialClusterToken string
	ClusterState        string

	ClientTLSInfo transport.TLSInfo
	PeerTLSInfo   transport.TLSInfo

	// Flags sets any other option as on the command line, such as "--region-replicas=3". Fields take precedence.
	// With "--config-file", the file replaces all other flags and the string and URL fields.
	Flags []string

	// Logger receives the node's log. If it is nil, the logging flags apply.
	Logger *zap.Logger
}

// NewConfig returns the configuration of a single member with clients on localhost:2379.
func NewConfig() *Config { return &Config{} }

func (c *Config) parse() (*config.Parsed, error) {
	args := append([]string(nil), c.Flags...)
	for _, f := range []struct{ name, value string }{
		{"name", c.Name},
		{"data-dir", c.Dir},
		{"listen-client-urls", types.URLs(c.ListenClientUrls).String()},
		{"advertise-client-urls", types.URLs(c.AdvertiseClientUrls).String()},
		{"listen-peer-urls", types.URLs(c.ListenPeerUrls).String()},
		{"initial-advertise-peer-urls", types.URLs(c.AdvertisePeerUrls).String()},
		{"initial-cluster", c.InitialCluster},
		{"initial-cluster-token", c.InitialClusterToken},
		{"initial-cluster-state", c.ClusterState},
	} {
		if f.value != "" {
			args = append(args, "--"+f.name+"="+f.value)
		}
	}
	p, err := config.Parse(args, nil)
	if err != nil {
		return nil, err
	}
	if p.Config == nil {
		return nil, errors.New("--help and --version do not apply to an embedded node")
	}
	if !c.ClientTLSInfo.Empty() {
		p.Config.ClientTLS = c.ClientTLSInfo
	}
	if !c.PeerTLSInfo.Empty() {
		p.Config.PeerTLS = c.PeerTLSInfo
	}
	return p, nil
}

package clients

import (
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// kind is what a report says. The scripts in testdata use these words too.
type kind string

const (
	delivered kind = "delivered" // a watch's value
	renewed   kind = "renewed"
	retrying  kind = "retrying" // after an error that the program heard
	ended     kind = "ended"    // by an error that the program heard
	written   kind = "written"
	refused   kind = "refused" // the write
	broken    kind = "broken"  // the client has crashed, or got a wrong result
)

type report struct {
	Kind          kind
	Subject, Text string
}

// probe is a small program that uses one client. It watches both keys and renews a lease, resumes them after errors
// if its client does not, and reports what it hears.
type probe struct {
	*tc.Cluster
	name  string
	user  string // empty without authentication
	start int64  // the watches' first revision
	lease clientv3.LeaseID
	// endpoint leads to the first member. spare leads to the last, and refuses connections until openSpare.
	endpoint, spare string
	messages        atomic.Int64 // sent to either

	// The client's start function sets these. write begins a put of writeKey.
	withoutLease bool
	write        func()
	all          func() []report

	renewalsBefore int // the end of the event

	mu       sync.Mutex
	recorded []report
}

func newProbe(c *tc.Cluster, name string, start int64) *probe {
	p := &probe{Cluster: c, name: name, start: start, endpoint: tc.FreeAddr(c.T), spare: tc.FreeAddr(c.T)}
	p.all = func() []report {
		p.mu.Lock()
		defer p.mu.Unlock()
		return slices.Clone(p.recorded)
	}
	p.relay(p.endpoint, c.Nodes[0].Endpoint())
	return p
}

func (p *probe) writeKey() string { return writePrefix + p.name }

func (p *probe) openSpare() { p.relay(p.spare, p.Nodes[len(p.Nodes)-1].Endpoint()) }

// record is for the clients that run in the test's process.
func (p *probe) record(k kind, subject, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.recorded = append(p.recorded, report{k, subject, text})
}

func (p *probe) recordWrite(err error) {
	if err != nil {
		p.record(refused, "", err.Error())
	} else {
		p.record(written, "", "")
	}
}

// reports returns the texts of some reports.
func (p *probe) reports(k kind, subject string) (texts []string) {
	for _, r := range p.all() {
		if r.Kind == k && r.Subject == subject {
			texts = append(texts, r.Text)
		}
	}
	return texts
}

// errors lists what the program has heard, without repetitions.
func (p *probe) errors() (lines string) {
	seen := map[report]bool{}
	for _, r := range p.all() {
		if !seen[r] && (r.Kind == retrying || r.Kind == ended || r.Kind == refused) {
			seen[r] = true
			lines += fmt.Sprintf("\n%s %s: %s", r.Kind, r.Subject, r.Text)
		}
	}
	return lines
}

// relay forwards connections until the test ends, and counts the client's messages.
func (p *probe) relay(from, to string) {
	listener := tc.Value(net.Listen("tcp", from))(p.T)
	p.T.Cleanup(func() { tc.Must(p.T, listener.Close()) })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go p.forward(client, to)
		}
	}()
}

// forward passes any error on by closing both connections.
func (p *probe) forward(client net.Conn, to string) {
	defer client.Close()
	server, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, countedReader{client, &p.messages})
	}()
	_, _ = io.Copy(client, server)
}

type countedReader struct {
	io.Reader
	reads *atomic.Int64
}

func (c countedReader) Read(b []byte) (int, error) {
	c.reads.Add(1)
	return c.Reader.Read(b)
}

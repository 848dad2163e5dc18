package rewind

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/base/keyset"
	"braid/internal/extsort"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// A plan names about a screen of single keys, and more directories, because each may be a tenant.
const keysNamedMax, directoriesNamedMax = 20, 200

// Counts are numbers of keys.
type Counts struct {
	Create int64 `json:"create"`
	Update int64 `json:"update"`
	Delete int64 `json:"delete"`
}

func (n *Counts) add(v verb) {
	switch v {
	case verbCreate:
		n.Create++
	case verbUpdate:
		n.Update++
	case verbDelete:
		n.Delete++
	}
}

func (n Counts) describe() string {
	return fmt.Sprintf("%d to create, %d to update, %d to delete", n.Create, n.Update, n.Delete)
}

// Child is a directory or a key, as childOf chooses it. Its name has Go's escapes.
type Child struct {
	Name string `json:"name"`
	Counts
}

// plan is what the operator confirms.
type plan struct {
	Counts
	children          []Child
	keys, directories int    // among children
	unnamed           Counts // in other children
	newest            mvcc.Revision
	// changes has an encoded plannedChange for each key that differs.
	changes extsort.Sorter
	// leases get new keys.
	leases map[int64]bool
	// ordered has the changes of --only-missing and --undo, and skipped counts those that they leave out.
	ordered extsort.Sorter
	skipped int64
	// unmatched has the patterns and names that select no key.
	unmatched keyset.Set
}

func newPlan() *plan {
	// A batch that is tried again adds its keys twice.
	return &plan{changes: extsort.Sorter{Dir: os.TempDir(), LastOnly: true}, ordered: extsort.Sorter{Dir: os.TempDir(), LastOnly: true}, leases: map[int64]bool{}}
}

func (p *plan) close() error { return errors.Join(p.changes.Close(), p.ordered.Close()) }

// plannedChange is what later steps need to know of a change.
type plannedChange struct {
	read  int64
	grows bool
	// size is that of the new version, which may be a tombstone.
	size int64
	// putBytes is the size of the request without its lease, or 0 for a deletion.
	putBytes int
	lease    int64
}

func newPlannedChange(c change) plannedChange {
	p := plannedChange{read: c.read, grows: c.growth > 0, size: logicalSize(c.key, c.value), lease: c.lease}
	if c.verb != verbDelete {
		p.putBytes = proto.Size(&pb.PutRequest{Key: c.key, Value: c.value})
	}
	return p
}

func (c plannedChange) encode() (b []byte) {
	for _, n := range [...]int64{c.read, c.size, int64(c.putBytes), c.lease} {
		b = binary.AppendVarint(b, n)
	}
	return pdpb.AppendBool(b, c.grows)
}

func decodePlannedChange(data []byte) plannedChange {
	d := pdpb.NewDec(data)
	return plannedChange{read: d.Varint(), size: d.Varint(), putBytes: int(d.Varint()), lease: d.Varint(), grows: d.Bool()}
}

// childOf returns what a pattern with a * has matched in a key. After any other prefix, it goes on to the next slash.
func (j *job) childOf(key []byte) []byte {
	prefix := j.Keys.MatchedPrefix(key)
	if prefix != nil && !bytes.Equal(prefix, j.Keys.Prefix) && !slices.Contains(j.Keys.Patterns, string(prefix)) {
		return prefix
	}
	if slash := bytes.IndexByte(key[len(prefix):], '/'); prefix != nil && slash >= 0 {
		return key[:len(prefix)+slash+1]
	}
	return key
}

// count adds a change. They come in key order, so those of a child are adjacent.
func (p *plan) count(child []byte, c change) {
	if c.verb == verbSkip {
		p.skipped++
		return
	}
	p.add(c.verb)
	p.newest = max(p.newest, mvcc.Revision(c.read))
	if c.lease != 0 && !c.attached {
		p.leases[c.lease] = true
	}
	named, namedMax := &p.keys, keysNamedMax
	if bytes.HasSuffix(child, []byte("/")) {
		named, namedMax = &p.directories, directoriesNamedMax
	}
	if name := keyset.Escape(child); len(p.children) == 0 || p.children[len(p.children)-1].Name != name {
		if *named == namedMax {
			p.unnamed.add(c.verb)
			return
		}
		*named++
		p.children = append(p.children, Child{Name: name})
	}
	p.children[len(p.children)-1].add(c.verb)
}

func (p *plan) print(out io.Writer, summary string) error {
	var text strings.Builder
	fmt.Fprintf(&text, "%s: %s\n", summary, p.describe())
	for _, child := range p.children {
		fmt.Fprintf(&text, "  \"%s\": %s\n", child.Name, child.describe())
	}
	if p.unnamed != (Counts{}) {
		fmt.Fprintf(&text, "  others, which --dry-run lists: %s\n", p.unnamed.describe())
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// makePlan finds the differences, and lists them in a dry run.
func (j *job) makePlan(ctx context.Context, p *plan) error {
	p.unmatched = j.Keys.Clone()
	selects := func(c change) bool {
		p.unmatched.Remove(c.key)
		j.scope.observe(c)
		return c.differs()
	}
	return j.pass(ctx, "comparing", selects, func(ctx context.Context, conn *grpc.ClientConn, batch []change) error {
		for i := range batch {
			if err := j.addToPlan(ctx, conn, p, &batch[i]); err != nil {
				return err
			}
		}
		for _, c := range batch {
			p.count(j.childOf(c.key), c)
			if j.DryRun {
				fmt.Fprintf(j.Out, "%s %q\n", c.verb, c.key)
			}
		}
		return nil
	})
}

// addToPlan stores a change, or marks it as skipped.
func (j *job) addToPlan(ctx context.Context, conn *grpc.ClientConn, p *plan, c *change) error {
	if j.OnlyMissing {
		alive, err := j.survivors.has(ctx, conn, c.lease)
		if err != nil {
			return err
		}
		if !alive {
			c.verb = verbSkip
		}
	}
	if c.verb == verbSkip {
		return nil
	}
	if !j.replaces() {
		if err := p.enqueue(ctx, *c); err != nil {
			return err
		}
	}
	return p.changes.Add(ctx, c.key, newPlannedChange(*c).encode())
}

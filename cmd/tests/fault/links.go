package fault

import (
	"context"
	"errors"
	"time"

	"braid/cmd/tests/netns"
)

// Scope says whether a fault changes the link from one node to another.
type Scope func(v Victims, from, to int) bool

// Everywhere is the scope of all links.
func Everywhere(Victims, int, int) bool { return true }

// Outbound is the scope of the links from the victim.
func Outbound(v Victims, from, _ int) bool { return from == v.Node }

// Inbound is the scope of the links to the victim.
func Inbound(v Victims, _, to int) bool { return to == v.Node }

// Around is Outbound and Inbound.
func Around(v Victims, from, to int) bool { return from == v.Node || to == v.Node }

// ToPeer is the scope of the link from the victim to its peer.
func ToPeer(v Victims, from, to int) bool { return from == v.Node && to == v.Peer }

// Between is ToPeer in both directions.
func Between(v Victims, from, to int) bool { return ToPeer(v, from, to) || ToPeer(v, to, from) }

// Signature is random enough to pass through compression. Filtered drops the packets that contain it.
const Signature = "q7Zk2Xv9"

// Bad links.
var (
	Cut     = netns.Link{Loss: 1}
	Refused = netns.Link{Refuse: true}
	Lossy   = netns.Link{Loss: 0.05}
	Far     = netns.Link{Delay: 40 * time.Millisecond}
	// LowMTU is a path through an overlay network whose headers the nodes do not allow for.
	LowMTU = netns.Link{PacketBytesMax: 1400}
	// Filtered passes every probe, whatever its size, and stops each connection that carries Signature.
	Filtered = netns.Link{Signature: Signature}
)

var errNoEffect = errors.New("the fault affected no packet")

// Links replaces the links of a scope by a bad one.
func Links(scope Scope, link netns.Link) Fault {
	need := NeedsMesh
	if link == Cut {
		need = NeedsNamespaces
	}
	return Fault{Need: need, inject: func(ctx context.Context, r *Runner, v Victims) error {
		if r.Mesh == nil {
			return r.cutInKernel(ctx, scope, v)
		}
		return r.changeMesh(ctx, scope, v, link)
	}}
}

// Hold delivers nothing on the links of a scope for d, and then everything that was sent.
func Hold(scope Scope, d time.Duration) Fault {
	return Fault{Need: NeedsMesh, inject: func(ctx context.Context, r *Runner, v Victims) error {
		return r.changeMesh(ctx, scope, v, netns.Link{HoldUntil: time.Now().Add(d)})
	}}
}

// SetLinks changes links of the Mesh until it is healed, for a suite that combines several faults.
func (r *Runner) SetLinks(scope Scope, v Victims, link netns.Link) {
	for _, w := range r.ways(scope, v) {
		r.Mesh.Set(w.from, w.to, link)
	}
}

type way struct{ from, to int }

func (r *Runner) ways(scope Scope, v Victims) (ways []way) {
	for from := range r.Cluster.Nodes {
		for to := range r.Cluster.Nodes {
			if from != to && scope(v, from, to) {
				ways = append(ways, way{from, to})
			}
		}
	}
	return ways
}

func (r *Runner) changeMesh(ctx context.Context, scope Scope, v Victims, link netns.Link) error {
	before := r.Mesh.Affected()
	r.SetLinks(scope, v, link)
	defer r.Mesh.Heal()
	if err := r.hold(ctx, r.Down); err != nil {
		return err
	}
	if r.Mesh.Affected() == before {
		return errNoEffect
	}
	return nil
}

func (r *Runner) cutInKernel(ctx context.Context, scope Scope, v Victims) error {
	for _, w := range r.ways(scope, v) {
		if err := r.Net.Cut(w.from, w.to); err != nil {
			return errors.Join(err, r.Net.Heal())
		}
	}
	return errors.Join(r.hold(ctx, r.Down), r.Net.Heal())
}

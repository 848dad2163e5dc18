// Package verifyclient has a node compare the replicas of a prefix, and collects the results for `braid region verify`.
package verifyclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/internal/background"
	"braid/mvcc"
)

// Report has the results so far, and is also the JSON output.
type Report struct {
	Regions    []Region `json:"regions"`
	Matching   int      `json:"matching"`
	Different  int      `json:"different"`
	Incomplete int      `json:"incomplete"`
	// PD is the comparison of PD's state, which the counts leave out. It is nil if the node runs release 0.9.
	PD *Region `json:"pd,omitempty"`
	// Rest is nil once every region has a result.
	Rest *Span `json:"notReached,omitempty"`
}

// Span is a range of keys.
type Span struct {
	Start []byte `json:"startKey"`
	End   []byte `json:"endKey"` // null: no upper bound
}

func (s Span) String() string { return mvcc.Span{Start: s.Start, End: s.End}.String() }

// Region is the result for one region.
type Region struct {
	ID uint64 `json:"id"`
	Span
	Result         string    `json:"result"` // match, different or incomplete
	Detail         string    `json:"detail,omitempty"`
	Revision       int64     `json:"revision"`
	LeasesCompared bool      `json:"leasesCompared"`
	Replicas       []Replica `json:"replicas"`
}

// Replica is one member's part in a comparison.
type Replica struct {
	Store   uint64 `json:"store"`
	Hex     string `json:"storeHex"`
	Name    string `json:"storeName"`
	Hash    string `json:"hash,omitempty"`
	Error   string `json:"error,omitempty"`
	Outlier bool   `json:"outlier"`
}

// NewReport returns a report in which all keys with a prefix remain to be compared.
func NewReport(prefix []byte) *Report {
	rest := &Span{Start: prefix}
	if end := clientv3.GetPrefixRangeEnd(string(prefix)); end != "\x00" {
		rest.End = []byte(end)
	}
	return &Report{Regions: []Region{}, Rest: rest}
}

// Options are the settings of Continue.
type Options struct {
	Keep     string        // the member whose data is right, if any
	Silence  time.Duration // for which the node may send nothing
	Progress func(done, total int64)
	HeldBack func(background.Cause) // optional
}

// Continue compares the rest, until ctx ends. After an error, another node can continue.
func (r *Report) Continue(ctx context.Context, conn grpc.ClientConnInterface, o Options) error {
	silent := status.Errorf(codes.Unavailable, "no response for %v; this command needs a quorum", o.Silence)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(o.Silence, func() { cancel(silent) })
	defer watchdog.Stop()
	stream, err := integritypb.NewIntegrityClient(conn).Verify(ctx, &integritypb.VerifyRequest{StartKey: r.Rest.Start, EndKey: r.Rest.End, Keep: o.Keep})
	var total int64
	for err == nil {
		var resp *integritypb.VerifyResponse
		resp, err = stream.Recv()
		watchdog.Reset(o.Silence)
		if resp.GetPd() != nil {
			r.PD = new(regionOf(resp.Pd))
		}
		if resp.GetRegion() != nil {
			if o.HeldBack != nil {
				o.HeldBack(background.Cause(resp.HeldBack))
			}
			r.add(resp.Region)
			total = int64(len(r.Regions)) + int64(resp.RegionsLeft)
		}
		o.Progress(int64(len(r.Regions)), max(total, 1))
	}
	switch {
	case r.Rest == nil: // the node may have restarted for its own repair
		return nil
	case errors.Is(context.Cause(ctx), silent):
		return silent
	case errors.Is(err, io.EOF):
		return errors.New("the node ended the comparison early")
	}
	return err
}

// Differs reports whether any copies differ.
func (r *Report) Differs() bool { return r.Different > 0 || r.PD != nil && r.PD.Result == "different" }

func regionOf(in *integritypb.RegionResult) Region {
	region := Region{
		ID: in.Id, Span: Span{in.StartKey, in.EndKey}, Result: strings.ToLower(in.Result.String()), Detail: in.Detail,
		Revision: in.Revision, LeasesCompared: in.LeasesCompared,
	}
	for _, p := range in.Replicas {
		region.Replicas = append(region.Replicas, Replica{p.Store, fmt.Sprintf("%x", p.Store), p.Name, p.Hash, p.Error, p.Outlier})
	}
	return region
}

func (r *Report) add(in *integritypb.RegionResult) {
	r.Regions = append(r.Regions, regionOf(in))
	switch in.Result {
	case integritypb.RegionResult_MATCH:
		r.Matching++
	case integritypb.RegionResult_DIFFERENT:
		r.Different++
	default:
		r.Incomplete++
	}
	if r.Rest == nil || len(in.EndKey) == 0 || (mvcc.Span{Start: in.EndKey, End: r.Rest.End}).Empty() {
		r.Rest = nil
	} else {
		r.Rest.Start = in.EndKey
	}
}

// Text names everything that did not match, and sums up.
func (r *Report) Text() string {
	var b strings.Builder
	if r.PD != nil {
		switch r.PD.Result {
		case "match":
			b.WriteString("PD's users, roles and directory match.\n")
		case "different":
			fmt.Fprintf(&b, "DIFFERENT: %s\n", r.PD.Detail)
		}
		for _, p := range r.PD.Replicas {
			if p.Error != "" {
				fmt.Fprintf(&b, "PD's state was not compared on %s: %s\n", p.Name, p.Error)
			}
		}
	}
	sole := 0
	for _, region := range r.Regions {
		if region.Result == "match" {
			if len(region.Replicas) == 1 {
				sole++
			}
			continue
		}
		fmt.Fprintf(&b, "%s region %d %v: %s\n", strings.ToUpper(region.Result), region.ID, region.Span, region.Detail)
		for _, p := range region.Replicas {
			if text := p.Hash + p.Error; text != "" {
				fmt.Fprintf(&b, "  %s: %s\n", p.Name, text)
			}
		}
	}
	if r.Rest != nil {
		fmt.Fprintf(&b, "NOT REACHED %v\n", r.Rest)
	}
	fmt.Fprintf(&b, "Regions: %d matching, %d different, %d incomplete.\n", r.Matching, r.Different, r.Incomplete)
	if sole > 0 {
		fmt.Fprintf(&b, "Regions with a single replica, of which only the checksums were verified: %d.\n", sole)
	}
	return b.String()
}

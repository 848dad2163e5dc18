package admission

import "braid/region/regionpb"

// BytesPerUnit makes a request's work what the scheduler counts.
const BytesPerUnit = regionpb.BytesPerUnit

// Bill is what a request owes to tenants, which are key prefixes with a rate. The request pays its charges one after
// the other, and waits in the queue of at most one tenant at a time.
type Bill struct {
	// Charges has at least one element, and one for each tenant.
	Charges []Charge
	// Measured is set before Finish if each charge's Used is known. Otherwise a request that ran costs its Units,
	// and a scan its estimate.
	Measured bool
	// Failed is set instead if the request ended before it read much. It costs its Units, and changes no estimate.
	Failed bool

	paid       int    // charges
	windowFlow []byte // the name that was given to Arrive
	throttled  bool
}

// Paid reports whether the rates have let the request pass.
func (b *Bill) Paid() bool { return b.paid == len(b.Charges) }

// Throttled reports whether the request has had to wait for a rate.
func (b *Bill) Throttled() bool { return b.throttled }

// due returns the first charge that is not paid.
func (b *Bill) due() *Charge { return &b.Charges[b.paid] }

// Charge is one tenant's part of a Bill.
type Charge struct {
	// Tenant is the prefix that has the rate, and Flow the longer prefix that takes turns within it.
	Tenant, Flow []byte
	// Pattern names the tenant instead while there are too many.
	Pattern string
	// Share is this gateway's part of the rate, in units per second. It applies to a tenant that is new to the Queue,
	// until SetShares changes it.
	Share float64
	// Weight is the flow's part of the rate, relative to others. Zero means one.
	Weight int64
	// Units is the cost that is known from the request. Open means that the response may add to it.
	Units int64
	Open  bool
	// Scan means that the request reads a range of keys.
	Scan bool
	// Used is the real cost; see Bill.Measured.
	Used int64

	flow     *tenantFlow // nil until the charge is due
	advance  int64       // the units that were taken at the start
	overtook bool        // they were also taken from the reserve
	trial    bool        // its flow had no estimate yet
}

// Use is what a tenant did at one gateway since the last call of TakeUse.
type Use struct {
	Tenant string
	// Share is the gateway's current part of the rate.
	Share float64
	// Units is the cost of the requests that have ended.
	Units int64
	// Waited and Refused count the requests that found the rate used up, and those that then did not get their turn.
	Waited, Refused int64
	// Backlog is the units that wait now, or have been spent ahead of the rate.
	Backlog int64
}

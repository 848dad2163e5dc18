package main

import (
	"context"
	"slices"
	"testing"
	"time"
)

func TestMain(m *testing.M) {
	exitIfFlood()
	m.Run()
}

// crowd is one step of small puts, with a monitor and a bystander beside it.
func crowd(clients int) load {
	return func(ctx context.Context, c *cluster, r *result) error {
		b, err := c.newBystander(ctx)
		if err != nil {
			return err
		}
		return c.monitored(ctx, r, func(m *monitor) error {
			return c.flooded(ctx, smallPuts, r, func(f *flood) error {
				m.callDoctor(ctx, c.duration/2)
				var finish func() map[string]summary
				if err := f.step(ctx, clients, r, func() error { finish = b.run(ctx, c.duration); return ctx.Err() }); err != nil {
					return err
				}
				err := f.stop()
				r.Bystander = finish()
				return err
			})
		})
	}
}

// TestShortForm asserts the targets that are outcomes. Rates and latencies depend on the machine, and are only logged.
func TestShortForm(t *testing.T) {
	systems, err := findSystems(braid)
	if err != nil {
		t.Fatal(err)
	}
	// With one step, goodput is met if any put succeeded.
	outcomes := []measure{goodput, otherErrors, unknownOutcomes, unplanned, leasesLost, wrongProbes, wrongDoctor, logLines, bystanderFailures}
	for _, in := range []input{
		{name: "small-nodes", small: true, load: crowd(9000), targets: outcomes},
		{name: "little-memory", flags: leastRAM, load: crowd(12_000), targets: outcomes},
		{name: "slow-readers", load: slowReaders, targets: []measure{otherErrors, bystanderFailures, unplanned}},
	} {
		t.Run(in.name, func(t *testing.T) {
			o := defaults()
			// Requests must have time to reach the servers' timeout of 7 s.
			o.warmUp, o.duration, o.note = time.Second, 8*time.Second, t.Logf
			if in.small {
				if _, err := o.quotas(); err != nil {
					t.Skipf("overload of nodes that lack CPU is not checked: %v", err)
				}
			}
			r := in.measure(t.Context(), systems[0], o, t.TempDir())
			for _, row := range judge(in, r, nil).Rows {
				if row.Missed {
					t.Errorf("%s: want %s, got %s", row.Measure, row.Target, row.Braid)
				} else {
					t.Logf("%s: %s", row.Measure, row.Braid)
				}
			}
			for _, m := range in.targets {
				if r.Error == "" && !slices.ContainsFunc(r.readings(nil), func(r reading) bool { return r.measure == m }) {
					t.Errorf("not measured: %s", m)
				}
			}
		})
	}
}

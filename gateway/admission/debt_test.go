package admission

import (
	"testing"
	"time"
)

// debtLab is a tenant with a rate of 100, whose requests the test starts and settles itself.
type debtLab struct {
	*tenant
	now time.Duration
}

func newDebtLab() *debtLab { return &debtLab{tenant: newTenant(0, "a", 100)} }

func (l *debtLab) read(f *tenantFlow) *Charge {
	return &Charge{flow: f, Units: 1, Open: true, Scan: f.class == scanClass}
}

// start returns false if the charge would have to wait.
func (l *debtLab) start(c *Charge) bool {
	l.fill(l.now)
	if !l.affords(l.now, c) {
		return false
	}
	l.pay(l.now, c)
	return true
}

func (l *debtLab) serve(t *testing.T, c *Charge, cost int64) {
	t.Helper()
	if !l.start(c) {
		t.Fatalf("a request of %d units has to wait after %v", cost, l.now)
	}
	l.settle(l.now, c, cost, true)
}

func TestFewUnderestimatedReadsPassADebt(t *testing.T) {
	l, gets, lists := newDebtLab(), &tenantFlow{}, &tenantFlow{class: scanClass}
	l.serve(t, l.read(gets), 1)
	l.serve(t, l.read(lists), 30_000)
	l.now += debtReserveBurst
	started := 0
	for l.start(l.read(gets)) {
		started++
	}
	if started != 25 {
		t.Errorf("%d reads started at once", started)
	}
}

// The list's weight keeps its tag below that of the gets, which cause none of the debt.
func TestBystanderDoesNotBecomeTheDebtor(t *testing.T) {
	l, gets, lists := newDebtLab(), &tenantFlow{}, &tenantFlow{class: scanClass}
	l.serve(t, l.read(gets), 25)
	list := l.read(lists)
	list.Weight = 8
	l.serve(t, list, 32_500)
	for range 300 {
		l.now += time.Second
		l.serve(t, l.read(gets), 25)
	}
	if l.tokens > 0 || l.start(l.read(lists)) {
		t.Errorf("a second list may start at %v tokens", l.tokens)
	}
}

func TestFailedListKeepsItsFlowsEstimate(t *testing.T) {
	l, lists := newDebtLab(), &tenantFlow{class: scanClass}
	lists.tenant = l.tenant
	l.serve(t, l.read(lists), 51)
	bill := &Bill{Charges: []Charge{*l.read(lists)}, Failed: true, paid: 1}
	if !l.start(&bill.Charges[0]) {
		t.Fatal("the list has to wait")
	}
	new(rates).settle(l.now, bill, true, false)
	if lists.estimate.units != 50 || l.use.Units != 52 {
		t.Errorf("the estimate is %d units, and %d were used", lists.estimate.units, l.use.Units)
	}
}

package compare

import (
	"strings"
	"testing"
)

func TestParseMachineCPU(t *testing.T) {
	got, err := parseMachineCPU("cpu  100 1 20 300 4 0 5 70 50 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n")
	if want := (machineCPU{total: 500, stolen: 70}); err != nil || got != want {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	for _, bad := range []string{"", "cpu 1 2 3", "intr 1 2 3 4 5 6 7 8", "cpu 1 2 3 4 5 6 7 x"} {
		if _, err := parseMachineCPU(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

func TestStolenMeasurementsAreRepeated(t *testing.T) {
	for _, tc := range []struct {
		percents []int64 // of steal time, in each attempt that must be made
		lastNote string
	}{
		{[]int64{10}, ""},
		{[]int64{11, 0}, "repeating"},
		{[]int64{50, 50, 50}, "unreliable"},
	} {
		var machine machineCPU
		var attempts int
		var note string
		err := undisturbed(func() (machineCPU, error) { return machine, nil }, func(line string) { note = line }, func() error {
			machine.total, machine.stolen = machine.total+100, machine.stolen+tc.percents[attempts]
			attempts++
			return nil
		})
		if err != nil || attempts != len(tc.percents) || !strings.Contains(note, tc.lastNote) || (note == "") != (tc.lastNote == "") {
			t.Errorf("%v: %d attempts, note %q, %v", tc.percents, attempts, note, err)
		}
	}
}

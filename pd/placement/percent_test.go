package placement

import "testing"

func TestZeroPercentHasNoSign(t *testing.T) {
	for share, want := range map[float64]string{-0.004: "0%", 0.004: "0%", -0.006: "-1%", 0.25: "+25%"} {
		if got := signedPercent(share); got != want {
			t.Errorf("%v: got %s, want %s", share, got, want)
		}
	}
}

package admission

import (
	"regexp"
	"testing"
)

func TestConsentAdmitsOneStartOfOneDirectory(t *testing.T) {
	waiting := statusAt(member(2, 10, 20), "unix://new")
	waiting.Unreached = true
	_, refusal := Meet(*member(1, 1), waiting, Contact{Dialed: true})
	if refusal == nil {
		t.Fatal("an unreached run was admitted")
	}
	flag := regexp.MustCompile(`--admit-member=([0-9a-f/]+)`).FindStringSubmatch(refusal.Error())
	if flag == nil {
		t.Fatalf("the refusal names no flag: %v", refusal)
	}
	values := []string{"3/0000000000000001", flag[1]}
	if !Consented(member(2, 10, 20, 30), values) {
		t.Errorf("%q does not admit the next start", values)
	}
	for what, runs := range map[string][]uint64{
		"the start after the next":   {10, 20, 30, 40},
		"a copy that has waited too": {10, 21, 31},
		"the waiting run":            {10, 20},
		"a first run":                {20},
	} {
		if Consented(member(2, runs...), values) {
			t.Errorf("%q admits %s", values, what)
		}
	}
	if Consented(member(1, 10, 20, 30), values) {
		t.Errorf("%q admits another member", values)
	}
}

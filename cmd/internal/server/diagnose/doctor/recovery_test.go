package doctor

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/rpc/adminpb"
	pb "braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

func recoverable() fixture {
	s := healthy()
	for _, m := range s.Members {
		m.ClientUrls = []string{fmt.Sprintf("https://[fd00::%d]:2379", m.Id)}
	}
	return s
}

func (s fixture) recoverySteps(t *testing.T) []Step {
	findings := Diagnose(s.Survey).Findings
	i := slices.IndexFunc(findings, func(f Finding) bool { return f.Code == "no-quorum" })
	if i < 0 {
		t.Fatalf("no lost quorum in %+v", findings)
	}
	return findings[i].Next
}

func TestRecoveryAdvice(t *testing.T) {
	for want, change := range map[string]func(fixture){
		"--lost n4,n5 --endpoints 'https://[fd00::1]:2379' --dry-run": func(s fixture) { s.kill(4, 5) },
		// n1 is down too, but has no replica of the region.
		"--lost n4,n5 --endpoints 'https://[fd00::2]:2379'": func(s fixture) { s.kill(1, 4, 5) },
		"--lost n1,n4,n5 ": func(s fixture) {
			s.Regions[1].Peers = append(s.Regions[1].Peers, &adminpb.Peer{Store: 1, Role: adminpb.Peer_LEARNER})
			s.kill(1, 4, 5)
		},
		"First stop n4":                         func(s fixture) { s.node(4).Disk = &pb.Disk{Stalled: true}; s.kill(5) },
		"needs a quorum of the placement group": func(s fixture) { s.kill(1, 2) },
		"needs multi-group mode":                func(s fixture) { s.SingleGroup, s.Pd, s.Regions = true, nil, s.Regions[:1]; s.kill(1, 2) },
	} {
		s := recoverable()
		change(s)
		text := fmt.Sprint(s.recoverySteps(t))
		offline := strings.HasPrefix(want, "needs")
		if !strings.Contains(text, want) || strings.Contains(text, "--lost") == offline || strings.Contains(text, "#offline") != offline {
			t.Errorf("want %q in %s", want, text)
		}
	}
}

func TestMemberNamesSurviveTheShell(t *testing.T) {
	for name, want := range map[string]string{
		"db-4.example_x": "db-4.example_x",
		"":               "4", "a b": "4", "a,b": "4", "it's": "4", "$(echo x)": "4", "a;b": "4", "a\nb": "4", "n4\n": "4", "--yes": "4", `"`: "4", "\xff": "4",
		"n1": "4", "2": "4", // another member's name, and another's id
	} {
		s := recoverable()
		s.Members[3].Name = name
		s.kill(4, 5)
		command := s.recoverySteps(t)[2].Command
		out, err := exec.Command("sh", "-c", `braid() { printf '%s|' "$@"; }; `+command).Output()
		got := strings.NewReplacer("n5,", "", ",n5", "").Replace(string(out))
		if err != nil || got != "recover|--lost|"+want+"|--endpoints|https://[fd00::1]:2379|" || got == string(out) {
			t.Errorf("%q: %s passes %q (%v)", name, command, out, err)
		}
	}
}

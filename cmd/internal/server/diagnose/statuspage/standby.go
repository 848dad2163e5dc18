package statuspage

import (
	"cmp"
	"fmt"
	"strings"

	"braid/cmd/internal/rpc/standbypb"
	"braid/cmd/internal/server/diagnose/doctor"
)

// standbyNotice says what a standby follows and what it refuses. It is empty for a writable cluster.
func standbyNotice(r *standbypb.StatusResponse) string {
	if r == nil {
		return ""
	}
	serves := "It refuses writes, and serves only serializable reads and watches."
	if !r.State.Complete() {
		serves = "It refuses reads and writes, because it has no complete copy."
	}
	switch r.State.Phase {
	case standbypb.Phase_CUTOVER:
		serves = "A cut-over is running. Both clusters refuse writes until it ends."
	case standbypb.Phase_FORCING:
		serves = "It is being promoted by force, and refuses reads and writes until then."
	case standbypb.Phase_FAILED:
		serves = "It no longer follows that source. " + serves
	}
	source := cmp.Or(doctor.Printable(strings.Join(r.Source, ", ")), "a source that --standby-of does not name")
	if id := r.State.SourceCluster; id != 0 {
		source += fmt.Sprintf(" (cluster %x)", id)
	}
	return fmt.Sprintf("This cluster is a standby of %s. %s", source, serves)
}

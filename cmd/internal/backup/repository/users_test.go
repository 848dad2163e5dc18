package repository

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
	"braid/gateway/auth"
	"braid/pd/pdpb"
)

func usersAt(revision uint64) []pdpb.Setting {
	return []pdpb.Setting{{Name: "auth/authRevision", Value: binary.BigEndian.AppendUint64(nil, revision)}}
}

// The log begins with a full backup that has the users of auth revision 1. "point" adds the revision to restore.
func TestUsersOfAPoint(t *testing.T) {
	names := map[Certainty]string{UsersKnown: "known", UsersUnconfirmed: "unconfirmed", UsersNext: "next", UsersMissing: "missing"}
	for steps, want := range map[string]string{
		"point confirm":                                     "1 known",
		"confirm point":                                     "1 unconfirmed",
		"point confirm write doubt download":                "1 known",
		"point confirm write deny":                          "1 known",
		"confirm point doubt download":                      "2 next",
		"confirm doubt point hour write download":           "2 next",
		"confirm doubt point hour write":                    "1 missing",
		"confirm point deny":                                "1 missing denied",
		"confirm point deny confirm":                        "1 known",
		"confirm point deny download":                       "2 next denied",
		"confirm deny download point confirm":               "2 known",
		"confirm point deny download write doubt download":  "2 next denied",
		"confirm point deny slow write doubt download":      "3 next denied",
		"confirm point doubt slow write doubt":              "2 missing",
		"confirm point hole":                                "1 missing",
		"point confirm hole":                                "1 known",
		"confirm doubt download point doubt hole full":      "1 next",
		"confirm point deny hole full":                      "1 known",
		"released point write old":                          "2 next",
		"released point hour write old":                     "1 unconfirmed",
		"released point behind old":                         "2 next",
		"released point continue write doubt download":      "2 next",
		"released point hour write continue doubt download": "1 known",
	} {
		d := newDriver(t, objstore.Dir(t.TempDir()))
		must(t, d.claim())
		d.b.update.Tip.Auth = auth.StateOf(nil)
		must(t, d.full(0))
		var target Target
		last, newest := usersAt(1), uint64(1)
		for step := range strings.FieldsSeq(steps) {
			position, end := d.b.End()
			switch step {
			case "point":
				d.add(1)
				target.Position, last = position+1, usersAt(newest)
			case "write":
				d.add(1)
			case "hour":
				d.now = d.now.Add(time.Hour)
				d.b.Confirm(d.now)
			case "behind": // an hour of catching up
				d.b.Confirm(epoch)
				d.now = d.now.Add(time.Hour)
				d.add(1)
			case "confirm":
				d.b.ConfirmUsers(position)
			case "doubt", "deny":
				d.b.DoubtUsers(d.now, step == "deny")
			case "download", "slow", "old": // a slow one began before the point, and release 0.3 made an old one
				newest++
				if d.b.Users(d.now, usersAt(newest)); step == "slow" {
					d.b.ConfirmUsers(target.Position - 1)
				} else if step == "download" {
					d.b.ConfirmUsers(position)
				}
			case "hole":
				d.begin(1, position, end+5)
			case "full":
				must(t, d.full(0))
			case "released":
				d.b.update.Tip.Users = UsersCheck{}
			case "continue":
				d.b = ContinueLog(d.w.Catalog().Last().CheckedTip())
			}
			u, err := d.b.Seal(d.o.Keys)
			must(t, err)
			must(t, d.w.Append(t.Context(), []Update{u}))
		}
		r, err := Open(t.Context(), d.store, d.o.Keys)
		must(t, err)
		p, err := r.Resolve(t.Context(), target)
		must(t, err)
		u, err := r.Users(t.Context(), p, last)
		must(t, err)
		got := fmt.Sprint(auth.StateOf(u.Settings).Revision, " ", names[u.Certainty])
		if u.Denied {
			got += " denied"
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", steps, got, want)
		}
	}
}

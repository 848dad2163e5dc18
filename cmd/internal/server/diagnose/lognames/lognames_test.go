package lognames

import (
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"braid/cmd/internal/base/config/logbudget"
	"braid/internal/raftid"
)

func TestNames(t *testing.T) {
	inner, lines := observer.New(zap.InfoLevel)
	limited, _ := logbudget.Limit(zap.New(inner, zap.AddCaller()))
	var names Names
	log := names.Wrap(limited)
	known, unknown := raftid.StoreID(0xa), raftid.StoreID(0xb)
	log.Info("early", zap.Stringer("store", known))
	names.Use(func(id raftid.StoreID) string { return map[raftid.StoreID]string{known: "n1"}[id] })
	log.With(zap.Stringer("to", known)).Warn("named", zap.Stringer("member-id", known), zap.Stringer("store", unknown), zap.Uint64("region", 0xa))
	log.Debug("hidden", zap.Stringer("store", known))
	var got []string
	for _, line := range lines.TakeAll() {
		got = append(got, fmt.Sprint(line.Message, line.ContextMap()))
		if !strings.HasSuffix(line.Caller.File, "lognames_test.go") {
			t.Errorf("the caller is %v", line.Caller)
		}
	}
	if want := "earlymap[store:a] namedmap[member-id:a member-name:n1 region:10 store:b to:a to-name:n1]"; strings.Join(got, " ") != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for range 100 {
		log.Warn("flood", zap.Stringer("store", known))
	}
	if lines.Len() == 0 || lines.Len() == 100 {
		t.Errorf("%d of 100 repeated warnings were logged", lines.Len())
	}
}

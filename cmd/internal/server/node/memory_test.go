package node

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestWarnsOnlyOfASmallCache(t *testing.T) {
	for keys, want := range map[int64]int{0: 0, 32 << 20: 0, 32<<20 + 1: 1} {
		core, logs := observer.New(zap.WarnLevel)
		warnOfSmallCache(zap.New(core), 128<<20, keys)
		if logs.Len() != want {
			t.Errorf("%d keys gave the warnings %v", keys, logs.All())
		}
	}
}

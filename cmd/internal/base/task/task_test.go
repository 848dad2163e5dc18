package task

import (
	"context"
	"errors"
	"testing"
	"time"
)

func TestCloseCancelsAndWaits(t *testing.T) {
	group := NewGroup()
	var err error
	group.Go(func(ctx context.Context) { err = Sleep(ctx, time.Hour) })
	if group.Close(); !errors.Is(err, context.Canceled) {
		t.Errorf("the task ended with %v", err)
	}
	group.Go(func(context.Context) { t.Error("a task started after Close") })
	group.Close()
}

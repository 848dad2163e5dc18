package main

import (
	"errors"
	"io"
	"time"

	"github.com/spf13/cobra"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/stopcheck"
	"braid/cmd/internal/tools/examine"
)

// storePoll is one look at the cluster.
type storePoll struct {
	survey *doctorpb.Survey
	ids    []uint64 // of the named stores
	// unavailable is set instead of the others if no endpoint responded, as when a rolling restart has just stopped one.
	unavailable error
}

// pollStores examines the cluster, with pauses of a second, until judge is done or fails.
func (f *clientFlags) pollStores(cmd *cobra.Command, names []string, judge func(storePoll) (done bool, err error)) error {
	if err := f.environment(cmd.Flags()); err != nil {
		return err
	}
	if err := f.identify(cmd); err != nil {
		return err
	}
	for {
		survey, err := f.examiner().Cluster(cmd.Context(), io.Discard)
		poll := storePoll{survey: survey}
		if _, unavailable := errors.AsType[examine.UnavailableError](err); unavailable {
			poll.unavailable, err = err, nil
		} else if err == nil {
			poll.ids, err = stopcheck.Resolve(survey, names)
		}
		if err != nil {
			return err
		}
		if done, err := judge(poll); done || err != nil {
			return err
		}
		if err := task.Sleep(cmd.Context(), time.Second); err != nil {
			return err
		}
	}
}

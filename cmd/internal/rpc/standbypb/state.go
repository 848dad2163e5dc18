package standbypb

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"braid/pd/pdpb"
)

// SettingName names the State among the settings.
const SettingName = "standby/state"

// abortedMax is how many aborted attempts are remembered. A delayed request can raise an alarm after its abort.
const abortedMax = 16

// Find returns the state in settings, or nil if the cluster never was a standby.
func Find(settings []pdpb.Setting) (*State, error) {
	i := slices.IndexFunc(settings, func(s pdpb.Setting) bool { return s.Name == SettingName })
	if i < 0 {
		return nil, nil
	}
	s := &State{}
	if err := proto.Unmarshal(settings[i].Value, s); err != nil {
		return nil, fmt.Errorf("failed to decode the standby's state: %w", err)
	}
	return s, nil
}

// Setting encodes the state.
func (s *State) Setting() (pdpb.Setting, error) {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(s)
	return pdpb.Setting{Name: SettingName, Value: value}, err
}

// Name returns the phase as commands print it.
func (p Phase) Name() string { return strings.ToLower(p.String()) }

// Writable reports whether clients may write. s is nil for a cluster that never was a standby.
func (s *State) Writable() bool { return s == nil || s.Phase == Phase_PROMOTED }

// Follows reports whether the source's changes may be written.
func (s *State) Follows() bool {
	return s.GetPhase() == Phase_LOADING || s.GetPhase() == Phase_FOLLOWING || s.GetPhase() == Phase_CUTOVER
}

// Complete reports whether the cluster holds a state that the source had.
func (s *State) Complete() bool { return s.Loaded && s.Phase != Phase_LOADING }

// Refusal says that the state does not allow a step.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// ErrPromoted is the refusal of a cluster that is no longer a standby.
const ErrPromoted Refusal = "the cluster is already promoted"

// ErrAborted says that an attempt is no longer the running one.
const ErrAborted Refusal = "another command, or the fence timeout, has ended this cut-over"

// CheckCutOver returns why no cut-over can begin.
func (s *State) CheckCutOver() error {
	switch s.Phase {
	case Phase_FOLLOWING, Phase_CUTOVER:
		return nil
	case Phase_PROMOTED:
		return ErrPromoted
	case Phase_LOADING:
		return Refusal(`the standby is still loading the source's snapshot; see "braid standby status"`)
	case Phase_FORCING:
		return Refusal("the standby is being promoted by force")
	}
	return Refusal("the standby has stopped following: " + s.Failure)
}

// Begin starts an attempt, and aborts the running one. The attempt may raise its alarm only afterwards (H5).
func (s *State) Begin(attempt uint64, fenceTimeoutMs int64) error {
	if err := s.CheckCutOver(); err != nil || s.Attempt == attempt {
		return err
	}
	if slices.Contains(s.Aborted, attempt) {
		return ErrAborted
	}
	s.Abort(0)
	s.Phase, s.Attempt, s.FenceTimeoutMs = Phase_CUTOVER, attempt, fenceTimeoutMs
	return nil
}

// Abort ends an attempt for good, or the running one for zero. One that has not begun cannot begin afterwards.
func (s *State) Abort(attempt uint64) {
	if s.Phase != Phase_FOLLOWING && s.Phase != Phase_CUTOVER {
		return
	}
	if attempt == 0 || attempt == s.Attempt {
		attempt, s.Phase, s.Attempt, s.FenceTimeoutMs = s.Attempt, Phase_FOLLOWING, 0, 0
	}
	if attempt != 0 && !slices.Contains(s.Aborted, attempt) {
		s.Aborted = append(s.Aborted[max(0, len(s.Aborted)+1-abortedMax):], attempt)
	}
}

// BeginSwitch records that the running attempt is about to switch the clients.
func (s *State) BeginSwitch(attempt uint64) error {
	if s.Attempt != attempt || s.Phase != Phase_CUTOVER {
		return ErrAborted
	}
	s.ClientsSwitched = true
	return nil
}

// Promote completes the running attempt.
func (s *State) Promote(attempt uint64, revision int64, singleGroup bool) error {
	if s.Attempt != attempt || s.Phase != Phase_CUTOVER && (s.Phase != Phase_PROMOTED || s.Forced) {
		return ErrAborted
	}
	if s.Phase == Phase_CUTOVER {
		s.Phase, s.LastRevision, s.SingleGroup = Phase_PROMOTED, revision, singleGroup
	}
	return nil
}

// Fail stops following for good.
func (s *State) Fail(cause error) {
	if s.Follows() {
		s.Abort(0)
		s.Loaded = s.Complete()
		s.Phase, s.Failure = Phase_FAILED, strings.ToValidUTF8(cause.Error(), "?")
	}
}

// BeginForce stops following. A running attempt keeps its alarm, which fences the source if it returns.
func (s *State) BeginForce(singleGroup bool) error {
	switch {
	case s.Phase == Phase_PROMOTED:
		return ErrPromoted
	case !s.Complete():
		return Refusal("the standby has not loaded a whole snapshot of the source, so it cannot be promoted")
	}
	s.Phase, s.Forced, s.SingleGroup = Phase_FORCING, true, singleGroup
	return nil
}

// Refused reports whether err is a Refusal.
func Refused(err error) bool { return errors.As(err, new(Refusal)) }

// LagRevisions is how many of the source's known revisions the member lacks.
func (r *StatusResponse) LagRevisions() int64 { return max(0, r.SourceRevision-r.Revision) }

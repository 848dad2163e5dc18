package auth

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// alarmPrefix begins the names of alarms, which go on with the alarm itself, as in etcd's database.
const alarmPrefix = "alarm/"

// alarms leaves out what is none, with a warning: a node that ended here would end at every start.
func (r *records) alarms(log *zap.Logger) []*pb.AlarmMember {
	var list []*pb.AlarmMember
	for _, name := range r.named(alarmPrefix) {
		a := &pb.AlarmMember{}
		if err := proto.Unmarshal([]byte(name[len(alarmPrefix):]), a); err != nil {
			log.Warn("ignoring an alarm that failed to decode", zap.String("alarm", strconv.Quote(name[len(alarmPrefix):])), zap.Error(err))
			continue
		}
		list = append(list, a)
	}
	return list
}

// Alarms are those that this node knows, ready to be shown.
func (s *Store) Alarms() []*pb.AlarmMember { return s.current().alarms }

// Raised says whether an alarm of a type is raised, of any member.
func (v *View) Raised(t pb.AlarmType) bool {
	return slices.ContainsFunc(v.alarms, func(a *pb.AlarmMember) bool { return a.Alarm == t })
}

// SetAlarm raises or clears the alarm of a member. It says whether there is, or was, one, and returns the revision of the
// store. The log says why, if the alarm was not there, or was.
func (s *Store) SetAlarm(ctx context.Context, a *pb.AlarmMember, raised bool, why ...zap.Field) (found bool, rev mvcc.Revision, err error) {
	c := &change{ctx: ctx, apply: func(r *records) error {
		name, err := proto.MarshalOptions{Deterministic: true}.Marshal(a)
		if err != nil {
			return err
		}
		key := alarmPrefix + string(name)
		if _, found = r.values[key]; raised {
			found, r.values[key] = true, []byte{}
		} else {
			delete(r.values, key)
		}
		return nil
	}}
	var result changeResult
	if raised { // an alarm protects the data, so it waits for no other change or request
		_, err := s.commit(ctx, []*change{c})
		result = c.result
		result.err = cmp.Or(err, result.err)
	} else {
		result = s.submit(c)
	}
	if len(result.changed) > 0 {
		what := "alarm disarmed"
		if raised {
			what = "alarm raised"
		}
		s.cfg.Logger.Warn(what, append(why, zap.Stringer("alarm", a.Alarm), zap.Stringer("member-id", raftid.StoreID(a.MemberID)),
			zap.String("remote", ClientAddress(ctx)))...)
	}
	return found, result.rev, result.err
}

// CheckSound is the permit of a write that no client sends. It is refused during a CORRUPT alarm.
func (s *Store) CheckSound(ctx context.Context, least pdpb.Fence) (pdpb.Fence, error) {
	v, err := s.at(ctx, least)
	if err != nil {
		return 0, err
	}
	if v.Raised(pb.AlarmType_CORRUPT) {
		return 0, rpctypes.ErrGRPCCorrupt
	}
	return v.fence, nil
}

package compare

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"braid/cmd/internal/tools/bench"
)

const (
	// stealMax is the share of the machine's CPU time that its host and the other clusters may take during a measurement.
	stealMax = 0.1
	// attemptsMax bounds the repetitions on a host that stays busy.
	attemptsMax = 3
)

// job is a closed-loop load of a fixed size. With a fixed time instead, a faster system would store more, and leave
// more background work to the next measurement.
type job struct {
	target  bench.Target
	load    bench.Load
	clients int
	// warmUp requests are sent first and not measured.
	requests, warmUp int64
}

// job sizes a load by the number of keys, so that small stores take little time.
func (s *side) job(l bench.Load, clients int, requestsPerKey float64) job {
	requests := max(int64(requestsPerKey*float64(s.space)), 2*int64(clients))
	return job{target: s.target(), load: l, clients: clients, requests: requests, warmUp: requests / 10}
}

// complete measures a job from one idle moment to the next. The servers' CPU time includes the work that they defer.
func (s *side) complete(ctx context.Context, j job) (r *result, err error) {
	if j.warmUp > 0 {
		if _, err := s.sendRequests(ctx, j, j.warmUp); err != nil {
			return nil, err
		}
	}
	err = undisturbed(s.machineCPU, s.note, func() error {
		if err := s.settle(ctx, s.Settle); err != nil {
			return err
		}
		if r, err = s.sendRequests(ctx, j, j.requests); err != nil {
			return err
		}
		sent, err := s.processUsage(ctx)
		if err != nil {
			return err
		}
		if err := s.settle(ctx, s.Settle); err != nil {
			return err
		}
		idle, err := s.processUsage(ctx)
		r.cpu += idle.cpu - sent.cpu
		return err
	})
	return r, err
}

// atEachNode sends a job to each node in turn, so that the result does not depend on which one leads. The rate is that
// of all requests together; a mean of the nodes' rates would favour the fastest.
func (s *side) atEachNode(ctx context.Context, j job, section, name string) (v value, err error) {
	endpoints := j.target.Endpoints
	err = undisturbed(s.machineCPU, s.note, func() error {
		if err := s.settle(ctx, s.Settle); err != nil {
			return err
		}
		v = value{section: section, name: name, unit: "/s", higher: true}
		var count, seconds float64
		var medians []string
		for i := range endpoints {
			j.target.Endpoints = endpoints[i : i+1]
			if _, err := s.sendRequests(ctx, j, max(j.warmUp, 1)); err != nil {
				return err
			}
			r, err := s.sendRequests(ctx, j, j.requests)
			if err != nil {
				return err
			}
			count, seconds, v.failed = count+float64(r.count()), seconds+r.Seconds, v.failed+r.Failed()
			v.reads = deviceReads{v.reads.bytes + r.reads.bytes, v.reads.took + r.reads.took}
			medians = append(medians, fmt.Sprintf("%.2f", r.Kinds[0].Latency.P50))
		}
		v.value = count / seconds
		s.note(fmt.Sprintf("%s: p50 by node %s ms", name, strings.Join(medians, ", ")))
		return nil
	})
	return v, err
}

func (s *side) sendRequests(ctx context.Context, j job, count int64) (*result, error) {
	o := s.options(j.clients, 0)
	o.Count = count
	return s.sendTo(ctx, j.target, j.load, o)
}

// machineCPU is the time of all CPUs since boot, in ticks.
type machineCPU struct{ total, stolen int64 }

// machineCPU counts the time of the other clusters as stolen: they may begin background work after they were idle.
func (s *side) machineCPU() (machineCPU, error) {
	c, err := readMachineCPU()
	c.stolen += int64(s.othersCPU() / (time.Second / ticksPerSecond))
	return c, err
}

func readMachineCPU() (machineCPU, error) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return machineCPU{}, err
	}
	return parseMachineCPU(string(stat))
}

// parseMachineCPU reads the first line of /proc/stat. Steal is the eighth number; guest time, which follows, is
// already part of user time.
func parseMachineCPU(stat string) (c machineCPU, err error) {
	line, _, _ := strings.Cut(stat, "\n")
	fields := strings.Fields(line)
	if len(fields) < 9 || fields[0] != "cpu" {
		return c, fmt.Errorf("unexpected first line of /proc/stat: %q", line)
	}
	for _, f := range fields[1:9] {
		if c.stolen, err = strconv.ParseInt(f, 10, 64); err != nil {
			return machineCPU{}, fmt.Errorf("unexpected first line of /proc/stat: %w", err)
		}
		c.total += c.stolen
	}
	return c, nil
}

// undisturbed repeats a measurement during which the host took too much CPU time. The last attempt stands.
func undisturbed(sample func() (machineCPU, error), note func(string), measure func() error) error {
	for attempt := 1; ; attempt++ {
		before, err := sample()
		if err != nil {
			return err
		}
		if err := measure(); err != nil {
			return err
		}
		after, err := sample()
		if err != nil {
			return err
		}
		steal := float64(after.stolen-before.stolen) / float64(max(after.total-before.total, 1))
		if steal <= stealMax {
			return nil
		}
		if attempt == attemptsMax {
			note(fmt.Sprintf("the host and other clusters took %.0f%% of the CPU in attempt %d; keeping an unreliable result", 100*steal, attempt))
			return nil
		}
		note(fmt.Sprintf("the host and other clusters took %.0f%% of the CPU; repeating the measurement", 100*steal))
	}
}

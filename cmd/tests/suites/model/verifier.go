package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// switchNumber is a value of protocol/switches.pml.
type switchNumber uint8

const allRules switchNumber = 0

// settings are what a verifier reads from its environment (protocol/check.pml).
type settings struct {
	off          switchNumber
	failoversMax uint8
}

// unlimited leaves the number of failovers to the model.
const unlimited = math.MaxUint8

var wholeModel = settings{allRules, unlimited}

// property is the first argument of a model's check.
type property string

const (
	nothing property = "nothing"
	// settles is also what a cycle violates.
	settles property = "Settles"
)

var compilerFlags = []string{
	"-O1", "-w", // -O2 costs more than it saves
	"-fpack-struct",   // halves a state, which is mostly bit fields
	"-DNOREDUCE",      // every step uses global state, so partial order reduction saves nothing
	"-DNOFAIR",        // no cycle is allowed, fair or not
	"-DMEMLIM=7500",   // MiB, within the 8 GiB that the release check allows
	"-DVECTORSZ=1024", // bytes of a state; a larger one fails the search
}

// hashTableFlag gives 2^23 slots, about as many as the largest model has states.
const hashTableFlag = "-w23"

// verifier is the directory of a program that Spin has generated for one model.
type verifier string

// withVerifier builds a model's verifier in a temporary directory, and calls use.
func withVerifier(ctx context.Context, sources fs.FS, name string, use func(verifier) error) (err error) {
	dir, err := os.MkdirTemp("", "braid-model-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	err = os.CopyFS(dir, sources)
	if err != nil {
		return err
	}
	v := verifier(dir)
	output, _, err := v.execute(ctx, wholeModel, "spin", "-a", name+".pml")
	if err != nil {
		return err
	}
	if strings.Contains(output, "Error") { // Spin does not exit for every one
		return fmt.Errorf("spin: %s", output)
	}
	_, _, err = v.execute(ctx, wholeModel, "gcc", append([]string{"-o", "pan", "pan.c"}, compilerFlags...)...)
	if err != nil {
		return err
	}
	return use(v)
}

func (v verifier) execute(ctx context.Context, s settings, program string, args ...string) (output string, cpu time.Duration, err error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = string(v)
	cmd.Env = append(os.Environ(), fmt.Sprintf("OFF=%d", s.off), fmt.Sprintf("FAILOVERS_MAX=%d", s.failoversMax))
	text, err := cmd.CombinedOutput()
	if err != nil {
		return "", 0, fmt.Errorf("%s: %w\n%s", program, err, text)
	}
	return string(text), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}

// result is that of a search which has found a violation, or has visited every state.
type result struct {
	settings  settings
	violated  property
	reached   []string
	states    int
	memoryMiB float64
	cpu       time.Duration
}

// search also looks for cycles (-a), and does not list unreached lines (-n), which the switches have.
func (v verifier) search(ctx context.Context, s settings) (result, error) {
	output, cpu, err := v.execute(ctx, s, "./pan", "-a", "-n", hashTableFlag)
	if err != nil {
		return result{}, err
	}
	r, err := parseSearch(output)
	if err != nil {
		return result{}, fmt.Errorf("%w:\n%s", err, output)
	}
	r.settings, r.cpu = s, cpu
	return r, nil
}

// searchWithout looks for a counterexample with few failovers first. It finds none only after searching the whole model.
func (v verifier) searchWithout(ctx context.Context, off switchNumber) (result, error) {
	for _, failovers := range []uint8{0, 1} {
		r, err := v.search(ctx, settings{off, failovers})
		if err != nil || r.violated != nothing {
			return r, err
		}
	}
	return v.search(ctx, settings{off, unlimited})
}

var (
	violatedLine = regexp.MustCompile(`(?m)^violated (\w+)$`)
	reachedLine  = regexp.MustCompile(`(?m)^reached (\w+)$`)
	statesLine   = regexp.MustCompile(`(\d[\d.e+]*) states, stored`)
	memoryLine   = regexp.MustCompile(`([\d.]+)\s+total actual memory usage`)
	cutShort     = regexp.MustCompile(`Search not completed|depth too small|out of memory|MEMLIM`)
)

// parseSearch reads the verifier's output, because its exit status is zero whatever it finds.
func parseSearch(output string) (result, error) {
	r := result{violated: nothing}
	violation := violatedLine.FindStringSubmatch(output)
	switch {
	case violation != nil:
		r.violated = property(violation[1])
	case strings.Contains(output, "acceptance cycle (at depth"):
		r.violated = settles
	case !strings.Contains(output, "errors: 0\n"):
		return result{}, errors.New("the model has an error")
	case cutShort.MatchString(output) || !strings.Contains(output, "Full statespace search"):
		return result{}, errors.New("the search is incomplete")
	}
	for _, line := range reachedLine.FindAllStringSubmatch(output, -1) {
		r.reached = append(r.reached, line[1])
	}
	states, err := number(statesLine, output)
	if err != nil {
		return result{}, err
	}
	r.states = int(states)
	r.memoryMiB, err = number(memoryLine, output)
	return r, err
}

func number(line *regexp.Regexp, output string) (float64, error) {
	match := line.FindStringSubmatch(output)
	if match == nil {
		return 0, fmt.Errorf("no line matches %s", line)
	}
	return strconv.ParseFloat(match[1], 64)
}

// replay prints what the steps of the last counterexample print.
func (v verifier) replay(ctx context.Context, out io.Writer, s settings) error {
	output, _, err := v.execute(ctx, s, "./pan", "-S")
	if err != nil {
		return err
	}
	steps, _, _ := strings.Cut(output, "pan:") // the last state follows, at length
	for line := range strings.Lines(steps) {
		if !strings.HasPrefix(line, "reached ") {
			fmt.Fprint(out, line)
		}
	}
	return nil
}

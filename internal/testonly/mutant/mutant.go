// Package mutant switches mutants on and off. A mutant removes one safety rule from the product, so that a test can
// show that it would notice.
//
// Only the test build of cmd/internal/testonly/mutants contains them. In any other build, tests that need one skip.
package mutant

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
)

// built has the names of this build's mutants. The overlay fills it.
var built []string

// enabled applies to the whole process, so tests that use mutants must not run in parallel.
var enabled atomic.Pointer[[]string]

// On reports whether a mutant is enabled.
func On(name string) bool {
	names := enabled.Load()
	return names != nil && slices.Contains(*names, name)
}

// Pick returns mutated if the mutant is enabled, and otherwise shipped.
func Pick[T any](name string, mutated, shipped T) T {
	if On(name) {
		return mutated
	}
	return shipped
}

// Enable turns the named mutants on, and all others off.
func Enable(names ...string) error {
	for _, name := range names {
		if !slices.Contains(built, name) {
			return fmt.Errorf("this build has no mutant %q; run the test with cmd/internal/testonly/mutants", name)
		}
	}
	enabled.Store(&names)
	return nil
}

// Disable turns all mutants off.
func Disable() { enabled.Store(nil) }

// Require skips a test in a build without mutants.
func Require(t testing.TB) {
	t.Helper()
	if len(built) == 0 {
		t.Skip("needs the build of make mutants")
	}
}

// Set enables one mutant until the test ends. The empty name selects the shipped code.
func Set(t testing.TB, name string) {
	t.Helper()
	if name == "" {
		Disable()
		return
	}
	Require(t)
	if err := Enable(name); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(Disable)
}

// Compare runs a subtest on the shipped code, and then one with the mutant, unless its name is empty.
func Compare(t *testing.T, name string, test func(t *testing.T, mutated bool)) {
	t.Run("shipped", func(t *testing.T) { test(t, false) })
	if name != "" {
		t.Run(name, func(t *testing.T) {
			Set(t, name)
			test(t, true)
		})
	}
}

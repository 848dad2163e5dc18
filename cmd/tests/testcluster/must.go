// Package testcluster is the harness of the process-level suites. It runs proc's nodes as a cluster that ends with a
// test, and gives the test clients, commands, waits and a load. The suites import it as tc.
//
// Only this file builds on systems other than Linux, for suites that start no node.
package testcluster

import (
	"fmt"
	"testing"
)

// T is the part of a test that Must and Value use.
type T interface {
	Helper()
	Fatal(...any)
}

// Panic stands in for a test where there is none, as in TestMain.
var Panic T = panicking{}

type panicking struct{}

func (panicking) Helper()           {}
func (panicking) Fatal(args ...any) { panic(fmt.Sprint(args...)) }

// Must ends the test on an error.
func Must(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Value applies Must to a call that has a result: Value(f())(t).
func Value[V any](v V, err error) func(T) V {
	return func(t T) V {
		t.Helper()
		Must(t, err)
		return v
	}
}

// ErrOf drops the result of a call.
func ErrOf[V any](_ V, err error) error { return err }

// SkipIfShort keeps a test that is slow, or that depends on the machine's speed, out of the short form.
func SkipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow or timing-dependent")
	}
}

package kube

import (
	"strconv"
	"strings"
)

// Samples yields the labels and the value of each sample of a counter.
func Samples(metrics, name string) func(func(string, int) bool) {
	return func(yield func(string, int) bool) {
		for line := range strings.Lines(metrics) {
			rest, ok := strings.CutPrefix(line, name+"{")
			if !ok {
				continue
			}
			labels, text, ok := strings.Cut(rest, "} ")
			value, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
			if ok && err == nil && !yield(labels, int(value)) {
				return
			}
		}
	}
}

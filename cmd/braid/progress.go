package main

import (
	"fmt"
	"io"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// showProgress draws a bar on a terminal, and otherwise prints a line every few seconds. total may be an estimate;
// if it is 0, done is shown as a number of keys.
func showProgress(out io.Writer, what string) (report func(done, total int64), finish func()) {
	f, ok := out.(interface{ Fd() uintptr })
	terminal := ok && term.IsTerminal(int(f.Fd()))
	var bar *progressbar.ProgressBar
	last := time.Now()
	report = func(done, total int64) {
		percent := min(99, 100*done/max(total, 1))
		switch {
		case terminal && total > 0:
			if bar == nil {
				bar = progressbar.NewOptions(100, progressbar.OptionSetWriter(out), progressbar.OptionSetWidth(24), progressbar.OptionSetDescription(what))
			}
			_ = bar.Set64(percent) // a broken terminal must not stop the work
		case time.Since(last) < 5*time.Second:
			return
		case total > 0:
			fmt.Fprintf(out, "%s: %d%%\n", what, percent)
		default:
			fmt.Fprintf(out, "%s: %d keys\n", what, done)
		}
		last = time.Now()
	}
	return report, func() {
		if bar != nil {
			_ = bar.Clear()
		}
	}
}

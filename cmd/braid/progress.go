package main

import (
	"fmt"
	"io"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"braid/internal/background"
)

// showProgress draws a bar on a terminal, and otherwise prints a line every few seconds. total may be an estimate;
// if it is 0, done is shown as a number of keys.
func showProgress(out io.Writer, what string) (report func(done, total int64), finish func()) {
	report, _, finish = showPacedProgress(out, what)
	return report, finish
}

// showPacedProgress is showProgress for a member's background work. The next report says why that is held back.
func showPacedProgress(out io.Writer, what string) (report func(done, total int64), heldBack func(background.Cause), finish func()) {
	var remark string
	heldBack = func(cause background.Cause) {
		remark = ""
		if cause != "" {
			remark = " (" + cause.Describe() + ")"
		}
	}
	f, ok := out.(interface{ Fd() uintptr })
	terminal := ok && term.IsTerminal(int(f.Fd()))
	var bar *progressbar.ProgressBar
	last := time.Now()
	report = func(done, total int64) {
		percent := min(99, 100*done/max(total, 1))
		switch {
		case terminal && total > 0:
			if bar == nil {
				bar = progressbar.NewOptions(100, progressbar.OptionSetWriter(out), progressbar.OptionSetWidth(24))
			}
			bar.Describe(what + remark)
			_ = bar.Set64(percent) // a broken terminal must not stop the work
		case time.Since(last) < 5*time.Second:
			return
		case total > 0:
			fmt.Fprintf(out, "%s: %d%%%s\n", what, percent, remark)
		default:
			fmt.Fprintf(out, "%s: %d keys%s\n", what, done, remark)
		}
		last = time.Now()
	}
	return report, heldBack, func() {
		if bar != nil {
			_ = bar.Clear()
		}
	}
}

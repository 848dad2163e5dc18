package promote

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// CheckCommands finds syntax errors and missing programs before the source is fenced. A missing program fails only a
// dry run, because the switch itself may create it.
func (p *Promotion) CheckCommands() error {
	for _, c := range []struct{ flag, command string }{{"--switch-command", p.SwitchCommand}, {"--switch-back-command", p.SwitchBack}} {
		if c.command == "" {
			continue
		}
		if out, err := exec.Command("sh", "-n", "-c", c.command).CombinedOutput(); err != nil {
			return fmt.Errorf("%s cannot be run: %w: %s", c.flag, err, strings.TrimSpace(string(out)))
		}
		if err := checkPrograms(c.command); err != nil && p.DryRun {
			return fmt.Errorf("%s cannot be run: %w", c.flag, err)
		} else if err != nil {
			p.Say("WARNING: %s may fail: %v", c.flag, err)
		}
	}
	return nil
}

var (
	// shellToken matches a word with its quotes and redirections, or a run of separators.
	shellToken = regexp.MustCompile(`(?s)(?:[<>]&|[^\s;&|'"\\]|\\.|'[^']*'|"(?:[^"\\]|\\.)*")+|[;&|\n]+`)
	assignment = regexp.MustCompile(`^\w+=`)
)

// checkPrograms looks up the program of each simple command, without running anything. It stops at the first thing that
// only the shell can judge, or that may change how later names resolve.
func checkPrograms(script string) error {
	first := true
	for _, token := range shellToken.FindAllString(script, -1) {
		switch {
		case strings.ContainsAny(token, "$`(){}#") || strings.Contains(token, "<<") || token == "||" || strings.HasPrefix(token, "PATH="):
			return nil
		case strings.ContainsAny(token[:1], ";&|\n"):
			first = true
		case !first || assignment.MatchString(token):
		case strings.ContainsAny(token, "<>") || regexp.MustCompile(regexp.QuoteMeta(token)+`\s*\(`).MatchString(script): // a function
			return nil
		default:
			first = false
			out, err := exec.Command("sh", "-c", "command -v -- "+token).Output()
			found := strings.TrimSpace(string(out))
			if err != nil {
				return fmt.Errorf("%s was not found", token)
			} else if strings.Contains(found, "/") {
				if _, err := exec.LookPath(found); err != nil {
					return err
				}
			} else if !slices.Contains([]string{"echo", "printf", "true", ":", "set", "kill"}, found) {
				return nil
			}
		}
	}
	return nil
}

// watchedScript runs $1 beside a watchdog, which kills the process group if descriptor 3 ends without a line. The
// watchdog is no child of the command, which might wait for it, and outlasts the signals that a script sends its group.
const watchedScript = `(trap '' HUP INT QUIT TERM; { read -r line <&3 || kill -s KILL 0; } >/dev/null 2>&1 &) && exec sh -c "$1" 3<&-`

// shell runs an operator's command, and kills all that it started if ctx or this process ends first. The output passes
// through a file, so that the command does not fail with a closed pipe or terminal.
func (p *Promotion) shell(ctx context.Context, flag, command string) error {
	p.Say("running %s", flag)
	watched, release, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("%s cannot be run: %w", flag, err)
	}
	defer watched.Close()
	defer release.Close()
	c := exec.CommandContext(ctx, "sh", "-c", watchedScript, "sh", command)
	c.ExtraFiles = []*os.File{watched}
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	show := func() {}
	if output, err := os.CreateTemp("", "braid-switch-"); err != nil {
		p.Say("discarding the output of %s: %v", flag, err)
	} else {
		defer output.Close()
		if err := os.Remove(output.Name()); err != nil {
			p.Say("%v", err)
		}
		unread := io.NewSectionReader(output, 0, 1<<62)
		show = func() { _, _ = io.Copy(p.Log, unread) } // nobody may be reading any more
		c.Stdout, c.Stderr = output, output
	}
	done := make(chan error, 1)
	go func() {
		err := c.Run()
		_, releaseErr := release.WriteString("\n") // at once, to spare a daemon that the command has started
		done <- cmp.Or(err, releaseErr)
	}()
	for {
		select {
		case <-time.After(100 * time.Millisecond):
			show()
		case err := <-done:
			if show(); err == nil {
				return nil
			}
			return cmp.Or(context.Cause(ctx), fmt.Errorf("%s failed: %w", flag, err))
		}
	}
}

package notation

import (
	"regexp"
	"strings"
)

var plainWord = regexp.MustCompile(`^[\w/.:-]+$`)

// ShellWord quotes text, if need be, as one argument of a command that a message suggests.
func ShellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

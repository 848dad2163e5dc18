package config

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file is the only place that knows what a secret looks like. Whatever shows flags, variables or errors uses it.

const redacted = "[redacted]"

// commandSecrets are the flags of subcommands that hold a credential. A node's are marked in its table.
var commandSecrets = []string{"user", "password"}

var (
	// privateKey matches a key that was given in place of its file's name.
	privateKey = regexp.MustCompile(`(?is)AGE-SECRET-KEY-[\w-]{20,}|-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*-----|$)`)
	// urlUser matches the user info of a URL in any text.
	urlUser = regexp.MustCompile(`://[^\s,"/]*(:[^\s,"]*)?@`)
	// addressUser matches the user info in a list of addresses, which may lack their schemes.
	addressUser = regexp.MustCompile(`(^|,)(\s*(?:\w+://)?)[^,]*@`)
	// memberName and memberUser match the parts of --initial-cluster, where a name may have an at sign too.
	memberName  = regexp.MustCompile(`(^|,)[^,=/]*=`)
	memberUser  = regexp.MustCompile(`(^|,)([^,=/]*=\s*\w+://)[^,]*@`)
	addressFlag = regexp.MustCompile(`-urls$|endpoints?$|-address$|^(initial-cluster|standby-of|join|listen-metrics)$`)
	// yamlAlias matches the parser's error for an unquoted value that begins with an asterisk.
	yamlAlias = regexp.MustCompile(`unknown anchor '[^']*'`)
)

// Redact hides the secrets that can be recognized in any text.
func Redact(text string) string {
	text = privateKey.ReplaceAllString(text, redacted)
	text = yamlAlias.ReplaceAllString(text, "unknown anchor "+redacted)
	return urlUser.ReplaceAllString(text, "://"+redacted+"@")
}

func holdsSecret(flag string) bool {
	f := Lookup(flag)
	return f != nil && f.secret || slices.Contains(commandSecrets, flag)
}

// mayHaveUser reports whether a flag's value is a list of addresses with user info. The path of a socket is not.
func mayHaveUser(flag, v string) bool {
	if flag == "initial-cluster" {
		v = memberName.ReplaceAllString(v, "$1")
	}
	return addressFlag.MatchString(flag) && strings.Contains(v, "@") && !strings.Contains(v, "unix:") && !strings.Contains(v, "unixs:")
}

// redactValue hides all of a list of addresses with user info, because a password can hold any separator.
func redactValue(flag, v string) string {
	if v != "" && holdsSecret(flag) || mayHaveUser(flag, v) {
		return redacted
	}
	return Redact(v)
}

// loggable returns v without any credential.
func (f *Flag) loggable(v string) string {
	if f.secret && v != "" { // also for a key of the configuration file that is no flag
		return redacted
	}
	return redactValue(f.Name, v)
}

// withoutSecrets keeps secrets out of the values that are logged and published. Nothing uses the user info of a node's
// own URLs. That of a source is kept, so that its parser can refuse it.
func (f *Flag) withoutSecrets(v string) (string, error) {
	switch {
	case f.secret:
	case privateKey.MatchString(v):
		return "", errors.New("give the name of the key's file, not the key")
	case !mayHaveUser(f.Name, v) || f.Name == "standby-of" || f.Name == "join":
	case f.Name == "initial-cluster":
		return memberUser.ReplaceAllString(v, "$1$2"), nil
	default:
		return addressUser.ReplaceAllString(v, "$1$2"), nil
	}
	return v, nil
}

// eachValue calls visit for each argument, with the flag whose value it is or has after prefix, if any.
func eachValue(args []string, visit func(i int, flag, prefix, v string)) {
	pending := ""
	for i, arg := range args {
		name, v, inline := strings.Cut(arg, "=")
		switch flag := strings.TrimLeft(name, "-"); {
		case flag == name || holdsSecret(pending): // a password may begin with a dash
			visit(i, pending, "", arg)
			pending = ""
		case inline:
			visit(i, flag, name+"=", v)
			pending = ""
		default:
			visit(i, "", "", arg)
			pending = flag
		}
	}
}

// RedactArgs returns the command line of a node or a subcommand without its credentials.
func RedactArgs(args []string) []string {
	out := slices.Clone(args)
	eachValue(args, func(i int, flag, prefix, v string) { out[i] = prefix + redactValue(flag, v) })
	return out
}

// RedactError is OneLine for the error that ends a command line. It also hides user info without a scheme, and a stray
// word after a user's name, which is probably the password.
func RedactError(err error, args []string) string {
	text := err.Error()
	eachValue(args, func(i int, flag, _, v string) {
		if holdsSecret(flag) && i+1 < len(args) {
			text = strings.ReplaceAll(text, strconv.Quote(args[i+1])+" is not a valid flag", "the word after the value of --"+flag+" is not a valid flag")
		}
		if _, user, _ := strings.Cut(v, ":"); mayHaveUser(flag, v) {
			user = strings.TrimPrefix(user[:strings.LastIndex(user, "@")+1], "//")
			text = strings.ReplaceAll(text, cmp.Or(user, v), redacted+"@")
		}
	})
	return OneLine(errors.New(text))
}

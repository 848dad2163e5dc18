package main

import "slices"

// site is one place that a mutant changes. A mutant may have several.
type site struct {
	mutant string
	file   string
	decl   string // the function, method or type that is changed; empty for the file itself
	edit   edit
}

var table = slices.Concat(raftSites, pdSites, regionSites, hostSites, routerSites, watchSites, leaseSites, serverSites)

// edit surrounds a piece of shipped code with text. It removes nothing, so several edits can share a piece, and the
// shipped code behaves the same while their mutants are off. Keep the text on one line, so that line numbers stay right.
type edit struct {
	target target
	anchor string
	// In prefix and suffix, $name is the mutant's quoted name, and $on its switch.
	prefix, suffix string
}

// target is what an edit surrounds. An anchor must match exactly one piece of its declaration.
type target int

const (
	expression target = iota // the anchor is its whole text, or that of a struct literal's field with its key
	statement                // the anchor is the start of its text
	bodyStart                // the position after the opening brace of a function or struct
	importEnd                // the position after the package clause, unless the file imports the anchor
	fileEnd
)

// cond replaces a condition with another.
func cond(shipped, mutated string) edit {
	return edit{expression, shipped, "($on && (" + mutated + ") || !$on && (", "))"}
}

func always(shipped string) edit { return cond(shipped, "true") }
func never(shipped string) edit  { return cond(shipped, "false") }

// or makes a condition hold in more cases.
func or(shipped, extra string) edit {
	return edit{expression, shipped, "((", ") || $on && (" + extra + "))"}
}

// and makes a condition hold in fewer cases.
func and(shipped, extra string) edit {
	return edit{expression, shipped, "((", ") && (!$on || (" + extra + ")))"}
}

// value replaces an expression of any type. Both are always evaluated, so they must have no side effects.
func value(shipped, mutated string) edit {
	return edit{expression, shipped, "mutant.Pick($name, " + mutated + ", ", ")"}
}

// first runs code at the start of a function.
func first(code string) edit { return edit{bodyStart, "", "if $on { " + code + " }; ", ""} }

// before runs code before a statement.
func before(start, code string) edit { return edit{statement, start, "if $on { " + code + " }; ", ""} }

// after runs code after a statement.
func after(start, code string) edit { return edit{statement, start, "", "; if $on { " + code + " }"} }

// instead replaces a statement that declares nothing.
func instead(start, code string) edit {
	return edit{statement, start, "if $on { " + code + " } else { ", " }"}
}

func skip(start string) edit { return instead(start, "") }

// field adds a field to a struct.
func field(declaration string) edit { return edit{bodyStart, "", declaration + "; ", ""} }

// declare adds declarations, which may have many lines, to a file.
func declare(code string) edit { return edit{fileEnd, "", code + "\n", ""} }

// imports lets a file's edits use a package.
func imports(path string) edit { return edit{importEnd, path, `; import "` + path + `"`, ""} }

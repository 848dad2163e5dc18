package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const switchesFile = "protocol/switches.pml"

var (
	switchDefinition = regexp.MustCompile(`(?m)^#define (\w+) +(\d+) `)
	reachUse         = regexp.MustCompile(`(?m)^[^#/\n]*\breach\((\w+),`)
	offLine          = regexp.MustCompile(`(?m)^// off (\w+) +breaks (\w+)$`)
	reachLine        = regexp.MustCompile(`(?m)^// reaches (\w+)$`)
)

// model is a file of bounds, with what its comments expect of a search.
type model struct {
	name     string
	reaches  []string
	switches []ruleSwitch
}

// ruleSwitch turns a rule off.
type ruleSwitch struct {
	name   string
	number switchNumber
	breaks property
}

// readModels fails if the protocol has a switch or an interesting state that no model checks.
func readModels(sources fs.FS) ([]model, error) {
	numbers, err := readSwitches(sources)
	if err != nil {
		return nil, err
	}
	unchecked, err := readReaches(sources)
	if err != nil {
		return nil, err
	}
	for name := range numbers {
		unchecked[name] = true
	}
	files, err := fs.Glob(sources, "*.pml")
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, errors.New("there are no models")
	}
	var models []model
	for _, file := range files {
		text, err := fs.ReadFile(sources, file)
		if err != nil {
			return nil, err
		}
		m := model{name: strings.TrimSuffix(file, ".pml")}
		for _, line := range reachLine.FindAllStringSubmatch(string(text), -1) {
			m.reaches = append(m.reaches, line[1])
			delete(unchecked, line[1])
		}
		for _, line := range offLine.FindAllStringSubmatch(string(text), -1) {
			number, ok := numbers[line[1]]
			if !ok {
				return nil, fmt.Errorf("%s: there is no switch %s", file, line[1])
			}
			m.switches = append(m.switches, ruleSwitch{line[1], number, property(line[2])})
			delete(unchecked, line[1])
		}
		models = append(models, m)
	}
	if len(unchecked) > 0 {
		return nil, fmt.Errorf("no model checks %s", strings.Join(slices.Sorted(maps.Keys(unchecked)), ", "))
	}
	return models, nil
}

func readSwitches(sources fs.FS) (map[string]switchNumber, error) {
	text, err := fs.ReadFile(sources, switchesFile)
	if err != nil {
		return nil, err
	}
	numbers := map[string]switchNumber{}
	taken := map[switchNumber]bool{allRules: true}
	for _, line := range switchDefinition.FindAllStringSubmatch(string(text), -1) {
		n, err := strconv.ParseUint(line[2], 10, 8)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", switchesFile, err)
		}
		number := switchNumber(n)
		if taken[number] {
			return nil, fmt.Errorf("%s: the number of %s is taken", switchesFile, line[1])
		}
		numbers[line[1]], taken[number] = number, true
	}
	return numbers, nil
}

// readReaches returns the names of the interesting states.
func readReaches(sources fs.FS) (map[string]bool, error) {
	files, err := fs.Glob(sources, "protocol/*.pml")
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	for _, file := range files {
		text, err := fs.ReadFile(sources, file)
		if err != nil {
			return nil, err
		}
		for _, use := range reachUse.FindAllStringSubmatch(string(text), -1) {
			names[use[1]] = true
		}
	}
	return names, nil
}

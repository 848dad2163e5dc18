package config

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v2"
)

// yamlValue is a value of the configuration file. It keeps a scalar's text, because only the flag knows whether
// "no" is a boolean or a zone. The zero value is null.
type yamlValue struct {
	text    string
	scalar  any // as YAML 1.1 types it
	list    []yamlValue
	mapping map[string]yamlValue
}

// UnmarshalYAML implements yaml.Unmarshaler.
func (v *yamlValue) UnmarshalYAML(decode func(any) error) error {
	*v = yamlValue{} // a repeated key replaces the earlier value
	err := decode(&v.text)
	if err == nil {
		return decode(&v.scalar)
	}
	if _, mismatch := errors.AsType[*yaml.TypeError](err); !mismatch {
		return err
	}
	if decode(&v.list) == nil {
		return nil
	}
	return decode(&v.mapping)
}

// UnmarshalText receives the quoted strings "null" and "~", for which the parser skips UnmarshalYAML.
func (v *yamlValue) UnmarshalText(text []byte) error {
	*v = yamlValue{text: string(text), scalar: string(text)}
	return nil
}

func (v yamlValue) null() bool { return v.scalar == nil && v.list == nil && v.mapping == nil }

// typed spells booleans and numbers as the command line does: yes is true, and 8e9 is 8000000000.
func (v yamlValue) typed() string {
	switch t := v.scalar.(type) {
	case bool, int, int64, uint64:
		return fmt.Sprint(t)
	case float64:
		return strconv.FormatFloat(t, 'f', -1, 64)
	}
	return v.text
}

// argument returns the value as it would be given to the flag on the command line.
func (v yamlValue) argument(f *Flag) (string, error) {
	switch _, isString := v.scalar.(string); {
	case v.null():
		return "", nil
	case v.mapping != nil:
		return "", errors.New("must not be a mapping")
	case v.list != nil && f.Kind != List:
		return "", errors.New("must not be a list")
	case v.list != nil:
		items := make([]string, len(v.list))
		for i, item := range v.list {
			if item.scalar == nil {
				return "", fmt.Errorf("item %d is empty, null or nested; write it as a quoted string", i+1)
			}
			items[i] = item.text
		}
		return strings.Join(items, ","), nil
	case isString || f.verbatim():
		return v.text, nil
	case f.Kind == Duration:
		return v.typed() + "ns", f.checkNanoseconds(v.typed())
	case f.Kind != String && f.Kind != Bool && octal.MatchString(v.text) && f.check(v.text) == nil:
		return v.text, nil // the flag decides what a leading zero means
	}
	return v.typed(), nil
}

// verbatim reports whether the flag takes free text. The retention is a string that usually holds a number.
func (f *Flag) verbatim() bool {
	return (f.Kind == String || f.Kind == List) && f.Fate != Later && f.Name != "auto-compaction-retention"
}

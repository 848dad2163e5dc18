package main

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"
)

func printJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// printOutcome prints a command's result as JSON, or else the text that says the same.
func (f *clientFlags) printOutcome(cmd *cobra.Command, result any, text string) error {
	if f.output == "json" {
		return printJSON(cmd.OutOrStdout(), result)
	}
	_, err := io.WriteString(cmd.OutOrStdout(), text)
	return err
}

// reserveStdout sends a command's text to standard error if the format is json. The function that it returns then
// prints the result to standard output, and otherwise does nothing.
func reserveStdout[T any](cmd *cobra.Command, format string) (printResult func(T) error) {
	if format != "json" {
		return func(T) error { return nil }
	}
	out := cmd.OutOrStdout()
	cmd.SetOut(cmd.ErrOrStderr())
	return func(result T) error { return printJSON(out, result) }
}

// hexID returns an id as tables show it, or "" for none. JSON has it beside every 64-bit id, which jq 1.6 and
// JavaScript round.
func hexID(id uint64) string {
	if id == 0 {
		return ""
	}
	return fmt.Sprintf("%x", id)
}

// The following types name a store in JSON, each in one role. They are embedded.

type memberJSON struct {
	ID   uint64 `json:"id"`
	Hex  string `json:"idHex"`
	Name string `json:"name"`
}

type onStoreJSON struct {
	Store uint64 `json:"store"`
	Hex   string `json:"storeHex"`
	Name  string `json:"storeName"`
}

type leaderJSON struct {
	Leader uint64 `json:"leaderStore"`
	Hex    string `json:"leaderStoreHex"`
	Name   string `json:"leaderStoreName"`
}

type fromToJSON struct {
	From     uint64 `json:"fromStore"`
	FromHex  string `json:"fromStoreHex"`
	FromName string `json:"fromStoreName"`
	To       uint64 `json:"toStore"`
	ToHex    string `json:"toStoreHex"`
	ToName   string `json:"toStoreName"`
}

func newMemberJSON(id uint64, name string) memberJSON { return memberJSON{id, hexID(id), name} }
func (m storeNames) on(id uint64) onStoreJSON         { return onStoreJSON{id, hexID(id), m[id]} }
func (m storeNames) leader(id uint64) leaderJSON      { return leaderJSON{id, hexID(id), m[id]} }

func (m storeNames) fromTo(from, to uint64) fromToJSON {
	return fromToJSON{from, hexID(from), m[from], to, hexID(to), m[to]}
}

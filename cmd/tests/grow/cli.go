package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
)

// output is the union of what this program reads from braid's JSON.
type output struct {
	Started   uint64
	Operators []struct{}
	Stores    []store
	Regions   []struct {
		ID    uint64
		Peers []struct{}
	}
}

type store struct {
	Name, PDRole             string
	Bytes, Leaders, Replicas float64
}

func (r *run) command(ctx context.Context, args ...string) (out output, err error) {
	cmd := exec.CommandContext(ctx, r.binary, append(args, "-o", "json", "--endpoints", strings.Join(r.client.Endpoints(), ","))...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	data, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("braid %v: %w: %s", args, err, &stderr)
	}
	err = json.Unmarshal(data, &out)
	return out, err
}

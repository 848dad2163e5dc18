//go:build !linux

package server

func playStart() {}

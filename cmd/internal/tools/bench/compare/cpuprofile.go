package compare

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// cpuSample is the CPU time of one call stack, innermost function first.
type cpuSample struct {
	stack []string
	cpu   time.Duration
}

var errProfile = errors.New("not a CPU profile")

// message holds a protobuf message's fields by number.
type message struct {
	numbers map[protowire.Number][]uint64
	bytes   map[protowire.Number][][]byte
}

// profileDecoder remembers that something was malformed.
type profileDecoder struct{ bad bool }

func (d *profileDecoder) message(b []byte) message {
	m := message{map[protowire.Number][]uint64{}, map[protowire.Number][][]byte{}}
	for len(b) > 0 {
		field, kind, length := protowire.ConsumeField(b)
		if length < 0 {
			d.bad = true
			break
		}
		switch content := b[protowire.SizeTag(field):]; kind {
		case protowire.VarintType:
			v, _ := protowire.ConsumeVarint(content)
			m.numbers[field] = append(m.numbers[field], v)
		case protowire.BytesType:
			v, _ := protowire.ConsumeBytes(content)
			m.bytes[field] = append(m.bytes[field], v)
		}
		b = b[length:]
	}
	return m
}

// repeated returns a field of integers, packed or not.
func (d *profileDecoder) repeated(m message, field protowire.Number) []uint64 {
	values := m.numbers[field]
	for _, b := range m.bytes[field] {
		for len(b) > 0 {
			v, length := protowire.ConsumeVarint(b)
			if length < 0 {
				d.bad = true
				break
			}
			values, b = append(values, v), b[length:]
		}
	}
	return values
}

func (m message) number(field protowire.Number) uint64 { return append(m.numbers[field], 0)[0] }

// parseCPUProfile reads the few fields of pprof's profile.proto that attribution needs, which keeps its library out of
// the server's binary.
func parseCPUProfile(data []byte) ([]cpuSample, error) {
	const (
		profileSample, profileLocation, profileFunction, profileString = 2, 4, 5, 6
		id, functionName, locationLine, lineFunction                   = 1, 2, 4, 1
		sampleLocation, sampleValue                                    = 1, 2
	)
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		data, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, errors.Join(errProfile, err)
	}
	var d profileDecoder
	profile := d.message(data)
	names, frames := map[uint64]string{}, map[uint64][]string{}
	for _, b := range profile.bytes[profileFunction] {
		f, table := d.message(b), profile.bytes[profileString]
		if f.number(functionName) >= uint64(len(table)) {
			return nil, errProfile
		}
		names[f.number(id)] = string(table[f.number(functionName)])
	}
	for _, b := range profile.bytes[profileLocation] {
		l := d.message(b)
		for _, line := range l.bytes[locationLine] { // more than one with inlining
			frames[l.number(id)] = append(frames[l.number(id)], names[d.message(line).number(lineFunction)])
		}
	}
	var samples []cpuSample
	for _, b := range profile.bytes[profileSample] {
		m := d.message(b)
		values := d.repeated(m, sampleValue) // a count and nanoseconds
		if len(values) != 2 {
			return nil, errProfile
		}
		s := cpuSample{cpu: time.Duration(values[1])}
		for _, location := range d.repeated(m, sampleLocation) {
			s.stack = append(s.stack, frames[location]...)
		}
		samples = append(samples, s)
	}
	if d.bad {
		return nil, errProfile
	}
	return samples, nil
}

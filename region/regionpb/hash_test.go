package regionpb

import (
	"errors"
	"reflect"
	"testing"
)

// Released encodings.
const (
	hashRequestBytes  = "\x02\x02\x09\x10\x01\x06\x01\x04\x02"
	hashResponseBytes = "\x02\x02" + "\x00\x00\x00\x00\x00\x00\x00\x05" + "\x00\x00\x00\x00\x00\x00\x00\x01" + "\x00\x00\x00\x07" + "\x01\x02\x03\x04"
)

func TestHashWireFormat(t *testing.T) {
	req := &HashRequest{Alive: true, Cut: 9, At: 8, Floor: -1, AfterRev: 3, AfterSub: -1, Regions: []RegionEpoch{{4, 2}}}
	if got, err := DecodeHashRequest([]byte(hashRequestBytes)); err != nil || !reflect.DeepEqual(got, req) {
		t.Errorf("request: %+v, %v", got, err)
	}
	resp := &HashResponse{Last: true, Records: []HashRecord{{Rev: 5, Sub: 1, Len: 7, CRC: 0x01020304}}}
	if got, err := DecodeHashResponse([]byte(hashResponseBytes)); err != nil || !reflect.DeepEqual(got, resp) {
		t.Errorf("response: %+v, %v", got, err)
	}
	b, err := AppendHashResponse(nil, nil, ErrorOf(RegionNotFound))
	if _, got := DecodeHashResponse(b); err != nil || string(b) != "\x02\x04\x03" || !errors.Is(got, ErrorOf(RegionNotFound)) {
		t.Errorf("error response: %q, %v, %v", b, err, got)
	}
}

func checkHashMessages(t *testing.T, b []byte) {
	if req, err := DecodeHashRequest(b); err == nil {
		if again, err := DecodeHashRequest(AppendHashRequest(nil, req)); err != nil || !reflect.DeepEqual(again, req) {
			t.Fatalf("%+v became %+v, %v", req, again, err)
		}
	}
	if resp, err := DecodeHashResponse(b); err == nil {
		if b, err = AppendHashResponse(nil, resp, nil); err != nil {
			t.Fatal(err)
		}
		if again, err := DecodeHashResponse(b); err != nil || !reflect.DeepEqual(again, resp) {
			t.Fatalf("%+v became %+v, %v", resp, again, err)
		}
	}
}

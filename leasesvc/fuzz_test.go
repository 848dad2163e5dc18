package leasesvc

import (
	"testing"
	"testing/synctest"
)

// FuzzBatch covers the requests and responses that nodes exchange about leases.
func FuzzBatch(f *testing.F) {
	f.Add([]byte{byte(askRenew), 2, byte(askRemaining), 0x84, 1})
	f.Fuzz(func(t *testing.T, data []byte) {
		// A request or response has two bytes below 0x80: its kind, and the last of its varint.
		ends := 0
		for _, b := range data {
			ends += int(^b >> 7)
		}
		_, _ = decodeAnswers(data, (ends+1)/2)
		synctest.Test(t, func(t *testing.T) {
			s := newService(&fakeStore{}, Config{Workers: 1}, 2, 10)
			defer s.Close()
			if resp, err := serve(s, data); err == nil {
				if _, err := decodeAnswers(resp, ends/2); err != nil {
					t.Fatalf("%d requests got the response %x: %v", ends/2, resp, err)
				}
			}
		})
	})
}

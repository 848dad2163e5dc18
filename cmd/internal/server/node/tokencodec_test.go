package node

import (
	"reflect"
	"testing"

	"braid/cmd/internal/rpc/peercall"
)

func FuzzTokenCodecs(f *testing.F) {
	f.Add(checkTokenRoundTrip(f, tokenCodec, tokenRequest{fence: 7, token: "abc.1"}))
	f.Add(checkTokenRoundTrip(f, tokenListCodec, map[string]string{"abc.1": "root", "def.2": ""}))
	f.Add([]byte{tokenVersion, 0xff, 0xff, 0xff, 0xff, 0x7f}) // more entries than bytes
	f.Fuzz(func(t *testing.T, data []byte) {
		if request, err := tokenCodec.Decode(data); err == nil {
			checkTokenRoundTrip(t, tokenCodec, request)
		}
		if users, err := tokenListCodec.Decode(data); err == nil {
			checkTokenRoundTrip(t, tokenListCodec, users)
		}
	})
}

// checkTokenRoundTrip returns the encoding of want.
func checkTokenRoundTrip[T any](t testing.TB, codec peercall.Codec[T], want T) []byte {
	data, err := codec.Encode(want)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := codec.Decode(data); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("%v became %v, error %v", want, got, err)
	}
	return data
}

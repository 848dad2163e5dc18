package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/klauspost/compress/zstd"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/routertest"
)

type response = backuppb.ExportResponse

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sample is an export whose keys all have lease 7.
func sample(rev int64, keys int) []*response {
	list := []*response{
		{Header: &backuppb.Header{Revision: rev, Auth: []*backuppb.Setting{{Name: []byte("authUsers/\xff"), Value: []byte("user")}}}},
		{Leases: []*backuppb.Lease{{Id: 7, Ttl: 60, Remaining: 30}}},
	}
	for i := range keys {
		list = append(list, &response{Keys: []*backuppb.Key{{Key: fmt.Appendf(nil, "k%03d", i), Value: []byte("value"), CreateRevision: 2, ModRevision: rev, Version: 3, Lease: 7}}})
	}
	return list
}

// save writes two keys to a range. end is called after the last response.
func save(dir string, list []*response, end func() error) error {
	_, err := Save(dir, func() (resp *response, err error) {
		if len(list) == 0 {
			return nil, end()
		}
		resp, list = list[0], list[1:]
		return resp, nil
	}, Options{RangeBytes: 40})
	return err
}

func eof() error { return io.EOF }

func saved(t testing.TB, list []*response) *Reader {
	dir := t.TempDir()
	check(t, save(dir, list, eof))
	r, err := Open(dir)
	check(t, err)
	return r
}

func TestRoundTrip(t *testing.T) {
	for _, keys := range []int{0, 1, 21} {
		r := saved(t, append(sample(5, 6), sample(9, keys)...)) // the export restarts once
		files, err := os.ReadDir(r.store.String())
		check(t, err)
		if want := max(1, (keys+1)/2); r.Revision != 9 || len(r.Ranges) != want || len(files) != want+3 {
			t.Errorf("%d keys: revision %d, %d ranges, files %v", keys, r.Revision, len(r.Ranges), files)
		}
		var lease regionpb.LeaseRecord
		check(t, r.ReadLeases(t.Context(), func(_ int64, rec regionpb.LeaseRecord) error { lease = rec; return nil }))
		if lease.TTL != 60 || lease.Remaining != 30 || len(lease.Spans) > leaseSpansMax {
			t.Errorf("lease %v", &lease)
		}
		n := 0
		for i := range r.Ranges {
			check(t, r.ReadRange(t.Context(), i, func(v *mvcc.Version) error {
				if want := fmt.Sprintf(`"k%03d"@9.%d create=2 version=3 lease=7 "value"`, n, n); v.String() != want {
					t.Errorf("got %v, want %s", v, want)
				}
				if !slices.ContainsFunc(lease.Spans, func(s mvcc.Span) bool { return s.Contains(v.Key) }) {
					t.Errorf("lease %v does not cover %q", &lease, v.Key)
				}
				n++
				return nil
			}))
		}
		if auth, err := r.ReadAuth(t.Context()); err != nil || n != keys || len(auth) != 1 || auth[0].Name != "authUsers/\xff" {
			t.Errorf("%d of %d keys, auth %v, error %v", n, keys, auth, err)
		}
	}
}

func TestRangesEndAtSplitKeys(t *testing.T) {
	var regions []pdpb.Descriptor
	for _, start := range []string{"", "a", "k001", "k002", "k0045", "x", "y"} {
		regions = append(regions, pdpb.Descriptor{Span: mvcc.Span{Start: []byte(start)}, AutoSplit: start == "k002"})
	}
	list := sample(5, 6)
	list[0].Header = NewHeader(1, 5, nil, regions)
	r := saved(t, slices.Concat(sample(4, 3), list))
	check(t, r.Verify(t.Context(), func(_, _ int64) {}))
	var got string
	for _, x := range r.Ranges {
		if x.BySize {
			got += "~"
		}
		got += fmt.Sprintf("%s:%d ", x.Start, x.Records)
	}
	if want := ":0 a:1 k001:2 ~k003:2 k0045:1 x:0 y:0 "; got != want {
		t.Errorf("ranges %q, want %q", got, want)
	}
	slices.Reverse(list[0].Header.SplitKeys)
	if err := save(t.TempDir(), list, eof); err == nil || !strings.Contains(err.Error(), "out of order") {
		t.Errorf("descending split keys: %v", err)
	}
}

func TestIncomplete(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "backup")
	err := save(dir, sample(5, 5), func() error {
		if err := save(dir, sample(5, 1), eof); err == nil || !strings.Contains(err.Error(), "not empty") {
			t.Errorf("second backup to the directory: %v", err)
		}
		if _, err := Open(dir); !errors.Is(err, ErrIncomplete) {
			t.Errorf("opening a running backup: %v", err)
		}
		return context.Canceled
	})
	if _, statErr := os.Stat(dir); !errors.Is(err, context.Canceled) || !errors.Is(statErr, fs.ErrNotExist) {
		t.Errorf("cancelled backup: %v; its directory: %v", err, statErr)
	}
}

func TestInvalidExport(t *testing.T) {
	s := sample(5, 2)
	tombstone := &response{Keys: []*backuppb.Key{{Key: []byte("k"), ModRevision: 5}}}
	for want, list := range map[string][]*response{
		"no header": nil, "lacks lease": {s[0], s[2]}, "out of order": {s[0], s[1], s[3], s[2]}, "without a version": {s[0], tombstone},
	} {
		if err := save(t.TempDir(), list, eof); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// A backup's own export sends the leases last, and the router's sends them first. Both must give the same files.
func TestLeasesAfterKeys(t *testing.T) {
	source := saved(t, sample(5, 21))
	w, err := Create(t.TempDir(), Options{RangeBytes: 40})
	check(t, err)
	check(t, w.Begin(sample(5, 0)[0].Header))
	check(t, source.Export(t.Context(), func(int) bool { return true }, w, nil))
	copied, err := w.Commit()
	check(t, errors.Join(err, w.Close()))
	copied.Created = source.Created
	if !reflect.DeepEqual(*copied, source.Manifest) {
		t.Errorf("got %+v, want %+v", *copied, source.Manifest)
	}
}

func TestDamageIsDetected(t *testing.T) {
	dir := saved(t, sample(5, 3)).store.String()
	verify := func() error {
		r, err := Open(dir)
		if err != nil {
			return err
		}
		return r.Verify(t.Context(), func(_, _ int64) {})
	}
	for _, name := range []string{manifestFile, authFile, leasesFile, rangeFile(0), rangeFile(1)} {
		check(t, verify())
		path := filepath.Join(dir, name)
		valid, err := os.ReadFile(path)
		check(t, err)
		variants := [][]byte{nil, valid[:len(valid)/2], append(bytes.Clone(valid), 0)}
		for i := 0; i < len(valid); i += 1 + len(valid)/64 {
			flipped := bytes.Clone(valid)
			flipped[i] ^= 1
			variants = append(variants, flipped)
		}
		for i, data := range variants {
			check(t, os.WriteFile(path, data, 0o600))
			if err := verify(); err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("%s, variant %d: %v", name, i, err)
			}
		}
		check(t, os.WriteFile(path, valid, 0o600))
	}
}

// blockedStream is a client that reads nothing until resume is closed.
type blockedStream struct {
	backuppb.Backup_ExportServer
	resume chan struct{}
}

func (blockedStream) Context() context.Context { return context.Background() }

func (s blockedStream) Send(*response) error { <-s.resume; return nil }

type pinningOracle struct {
	router.Oracle
	released chan struct{}
}

func (o pinningOracle) Pin() func() { return func() { o.released <- struct{}{} } }

func TestStalledClientsLoseTheirPins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, released := routertest.New(), make(chan struct{}, exportsMax)
		store.Leases = func() []regionpb.Lease { // enough for a response during the export
			leases := make([]regionpb.Lease, leasesPerResponse)
			for i := range leases {
				leases[i] = regionpb.Lease{ID: int64(i + 1), Record: &regionpb.LeaseRecord{TTL: 60}}
			}
			return leases
		}
		s := &Server{
			Source: router.New(pinningOracle{store, released}, store, router.Options{}),
			Auth:   func(context.Context) ([]pdpb.Setting, error) { return nil, nil }, Logger: zap.NewNop(),
			Regions: func() []pdpb.Descriptor { return nil },
		}
		stream, results := blockedStream{resume: make(chan struct{})}, make(chan error)
		for range exportsMax {
			go func() { results <- s.Export(nil, stream) }()
		}
		synctest.Wait()
		if err := s.Export(nil, stream); status.Code(err) != codes.ResourceExhausted || len(released) > 0 {
			t.Errorf("one export too many: %v; %d pins released early", err, len(released))
		}
		for range exportsMax {
			<-released
		}
		close(stream.resume)
		for range exportsMax {
			if err := <-results; status.Code(err) != codes.Aborted {
				t.Errorf("stalled export: %v", err)
			}
		}
	})
}

// FuzzManifest decodes its input as a file, and as the body of a file with the right checksum.
func FuzzManifest(f *testing.F) {
	m := saved(f, sample(5, 3)).Manifest
	file, err := m.encode()
	check(f, err)
	body, err := json.Marshal(m)
	check(f, err)
	f.Add(file)
	f.Add(body)
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, data := range [][]byte{data, fmt.Appendf(nil, `{"format":1,"sha256":%q,"backup":%s}`, checksum(data), data)} {
			m, _, err := decodeManifest(data)
			if err != nil {
				continue
			}
			if keys, _ := m.Size(); keys < 0 || keys > mvcc.SubMax || !m.Span(0).Contains(nil) {
				t.Fatalf("accepted %+v", m)
			}
			for i := range m.Ranges {
				if m.Span(i).Empty() {
					t.Fatalf("accepted empty range %d", i)
				}
			}
		}
	})
}

// FuzzRecords reads its input, as it is and compressed, as each kind of file with the right checksum.
func FuzzRecords(f *testing.F) {
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest))
	check(f, err)
	dec, err := zstd.NewReader(nil)
	check(f, err)
	defer dec.Close()
	seed := saved(f, sample(5, 2))
	for name, records := range map[string]int8{authFile: 1, leasesFile: 1, rangeFile(0): 2} {
		data, err := objstore.Get(f.Context(), seed.store, name)
		check(f, err)
		raw, err := dec.DecodeAll(data, nil)
		check(f, err)
		f.Add(data, records)
		f.Add(raw, records)
	}
	f.Fuzz(func(t *testing.T, data []byte, records int8) {
		for _, data := range [][]byte{data, enc.EncodeAll(data, nil)} {
			file := File{Records: int64(records), Bytes: int64(len(data)), SHA256: checksum(data)}
			store := &objstoretest.Memory{}
			for _, name := range []string{authFile, leasesFile, rangeFile(0)} {
				store.Set(name, data)
			}
			r := &Reader{Manifest: Manifest{Revision: 5, Auth: file, Leases: file, Ranges: []Range{{File: file}}}, store: store}
			counted := func(n int, err error) {
				if err == nil && n != int(records) {
					t.Fatalf("accepted %d of %d records", n, records)
				}
			}
			var keys, leases int
			err := r.ReadRange(t.Context(), 0, func(v *mvcc.Version) error { keys++; check(t, v.Check()); return nil })
			counted(keys, err)
			err = r.ReadLeases(t.Context(), func(_ int64, rec regionpb.LeaseRecord) error {
				leases++
				_, err := regionpb.DecodeLeaseRecord(rec.Append(nil))
				check(t, err)
				return nil
			})
			counted(leases, err)
			auth, err := r.ReadAuth(t.Context())
			counted(len(auth), err)
		}
	})
}

package migration

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// verify lets the load run on the store that serves after a cut-over, stops it, and judges all that the clients saw.
func (m *migration) verify(s *store) {
	revision := m.runOn(s)
	m.load.stop()
	m.step("the load has stopped")
	m.verifyPauses()
	m.verifyLists()
	m.verifyWrites(s)
	m.verifyLeases(s)
	m.patroni.verify(m.T, m.storeWatch, revision)
	tc.Must(m.T, m.kubernetes.Alive())
}

func (m *migration) verifyPauses() {
	longest, failures := map[string]*writer{}, map[string]int{}
	for _, w := range m.load.writers {
		if other := longest[w.kind]; other == nil || w.pause > other.pause {
			longest[w.kind] = w
		}
		for text, n := range w.failures {
			failures[text] += n
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(longest)) {
		w := longest[kind]
		m.Logf("longest write pause, %s: %.2f s, from %.1f s", kind, w.pause.Seconds(), w.pauseFrom.Sub(m.began).Seconds())
		if w.pause >= *maxPause {
			m.Errorf("the limit is %v", *maxPause)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(failures)) {
		m.Logf("%d requests failed: %s", failures[text], text)
	}
}

func (m *migration) verifyLists() {
	relists := countLists(m.T, m.kubernetes).since(m.listsBefore)
	m.Logf("lists at the start: %+v; since then: %+v", m.listsBefore, relists)
	if relists != (lists{}) {
		m.Error("Kubernetes listed again")
	}
}

func (m *migration) verifyWrites(s *store) {
	ctx := bounds().Context(m.T)
	resp, err := s.client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	tc.Must(m.T, err)
	stored, bulk, last := map[string]event{}, 0, resp.Header.Revision
	for _, kv := range resp.Kvs {
		if key := string(kv.Key); strings.HasPrefix(key, bulkPrefix) {
			bulk++
		} else {
			stored[key] = event{change: change{key: key, revision: kv.ModRevision}, version: kv.Version}
		}
	}
	if bulk != bulkKeys() {
		m.Errorf("%d of %d initial keys are left", bulk, bulkKeys())
	}

	h, ended := m.storeWatch.through(m.T, last)
	tc.Must(m.T, errors.Join(ended, h.checkContiguous(m.first, last)))
	m.Logf("clientv3 watch: %d events, with each revision from %d to %d once", len(h), m.first, last)

	var writes []change
	for _, w := range m.load.writers {
		writes = append(writes, w.writes...)
	}
	tc.Must(m.T, errors.Join(h.checkAcknowledged(writes), h.checkStored(last, stored)))
	m.Logf("acknowledged writes: %d, none lost", len(writes))

	var lastConfigMap int64
	for _, e := range h {
		if strings.HasPrefix(e.key, configMapPrefix) {
			lastConfigMap = e.revision
		}
	}
	got, ended := m.apiWatch.through(m.T, lastConfigMap)
	tc.Must(m.T, errors.Join(ended, h.checkWatch(configMapPrefix, got)))
	m.Logf("Kubernetes watch: %d events, equal to the store's", len(got))
}

func (m *migration) verifyLeases(s *store) {
	for _, w := range m.load.writers {
		if len(w.lifetimes) == 0 {
			continue
		}
		var late time.Duration
		bounds().Eventually(m.T, w.kind+" to expire", func(context.Context) (err error) {
			h, ended := m.storeWatch.read()
			tc.Must(m.T, ended)
			if late, err = h.checkExpiry(w.lifetimes); !errors.Is(err, errNotExpired) {
				tc.Must(m.T, err)
			}
			return err
		})
		crossed := 0
		for _, l := range w.lifetimes {
			if l.from.Before(m.switched) && l.until.After(m.switched) {
				crossed++
			}
		}
		m.Logf("%s: %d, of which %d crossed the cut-over; none expired early, the latest %.1f s late", w.kind, len(w.lifetimes), crossed, late.Seconds())
		if crossed == 0 {
			m.Error("none was alive at the end of the cut-over")
		}
	}
	ctx, cancel := context.WithTimeout(m.Context(), requestTimeout)
	defer cancel()
	kept, err := s.client.Get(ctx, keptPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	tc.Must(m.T, err)
	m.Logf("renewed leases: %d of %d are alive; clientv3 gave up %d", kept.Count, keptLeases, m.load.dropped.Load())
	if kept.Count != keptLeases || m.load.dropped.Load() > 0 {
		m.Error("a renewed lease ended")
	}
}

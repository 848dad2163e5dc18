package doctor

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

func TestPageOfStandby(t *testing.T) {
	source := newCluster(t, 1).start()
	tc.Must(t, tc.ErrOf(source.client.Put(t.Context(), "key", "value")))
	tc.Must(t, source.Kill())
	from := source.Nodes[0].ClientURL()
	standby := newCluster(t, 1, "--standby-of="+from).start()
	b := newBrowser(t)
	b.resize(1440, 560)
	b.post("/url", object{"url": standby.Nodes[0].ClientURL() + "/status/"})
	expectPhase := func(phase, summary, consequence string) {
		t.Helper()
		b.awaitText("#summary", summary)
		b.screenshot("standby-" + phase)
		b.expectText("#status", "standby")
		b.expectText("#standby", from)
		b.expectText("#standby", consequence)
	}
	expectPhase("loading", "loading", "refuses reads and writes")

	tc.Must(t, source.Start(t.Context()))
	b.awaitText("#findings", "No findings")
	expectPhase("following", "s behind", "refuses writes")

	promote := standby.Braid("standby", "promote").Type("yes")
	expectPhase("cutover", "cutover", "Both clusters refuse writes")
	promote.Wait() // the end of its input aborts it
	b.awaitText("#summary", "s behind")

	tc.Must(t, standby.Kill())
	for range 3 {
		var put *clientv3.PutResponse
		bounds.Eventually(t, "writing", func(context.Context) (err error) {
			put, err = source.client.Put(t.Context(), "key", "missed")
			return err
		})
		tc.Must(t, tc.ErrOf(source.client.Compact(t.Context(), put.Header.Revision, clientv3.WithCompactPhysical())))
	}
	tc.Must(t, standby.Start(t.Context()))
	expectPhase("failed", "failed", "no longer follows")

	tc.Must(t, source.Kill())
	standby.Braid("standby", "promote", "--force", "--yes").Succeeds()
	b.await("!document.querySelector('#summary').textContent.includes('Standby') && document.querySelector('#status').textContent === 'healthy'")
	b.screenshot("standby-promoted")
	b.await("!document.querySelector('#standby:not([hidden])')")
}

func TestPageWithDeadRegions(t *testing.T) {
	starts := []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"}
	c := newCluster(t, 5, "--region-replicas=3", "--region-split-keys=b,c,d,e,f,g,h,i,j", "--unsafe-no-fsync").start()
	for i, start := range starts {
		value := make([]byte, (i+1)<<16)
		tc.Must(t, tc.ErrOf(cryptorand.Read(value)))
		bounds.Eventually(t, "writing", func(context.Context) error { return tc.ErrOf(c.client.Put(t.Context(), start+"/data", string(value))) })
	}
	for _, endpoint := range c.Endpoints() { // sizes count flushed data
		tc.Must(t, tc.ErrOf(c.client.Defragment(t.Context(), endpoint)))
	}
	c.load(40, 200*time.Millisecond, func(ctx context.Context, i int) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return tc.ErrOf(c.client.Put(ctx, fmt.Sprint(starts[i%len(starts)], "/", i%7), "value"))
	})
	b := newBrowser(t)
	b.resize(1440, 2000)
	b.post("/url", object{"url": c.Nodes[0].ClientURL() + "/status/"})
	b.await(hottestColor)

	tc.Must(t, errors.Join(c.Nodes[1].Kill(), c.Nodes[3].Kill()))
	b.awaitText("#regions", "no quorum")
	b.awaitText("#summary", "3 of 5")
	if *screenshots != "" {
		tc.Must(t, proc.Wait(t.Context(), *history))
	}
	b.screenshot("dead-regions")
	b.expectText("#nodes tbody tr:nth-child(2)", "down since ")
	const deadRows = "[...document.querySelectorAll('#regions tr:has(.badge.critical)')]"
	b.expect(deadRows + ".every(row => row.cells[5].textContent === '–' && row.cells[6].textContent === '–')")

	// With only a dead region selected, the size plot has no bar, and the newest heat is the mark for no quorum.
	b.await("(location.hash = 'first=' + " + deadRows + "[0].cells[0].textContent + '&last=' + " + deadRows + "[0].cells[0].textContent)")
	b.awaitText("#selection", "1 of 10")
	b.screenshot("dead-region")
	b.expect(`(() => {
		const canvas = document.querySelector('canvas'), copy = new OffscreenCanvas(canvas.width, canvas.height).getContext('2d', {willReadFrequently: true});
		copy.drawImage(canvas, 0, 0);
		const alphas = y => copy.getImageData(100, y, 100, 1).data.filter((_, i) => i % 4 === 3);
		const reds = y => copy.getImageData(100, y, 100, 1).data.filter((_, i) => i % 4 === 0);
		return alphas(80).every(a => a < 128) && reds(canvas.height - 24 - 192 + 2).every(r => r > 190);
	})()`)
	b.checkConsole()
}

package doctor

import (
	"context"
	cryptorand "crypto/rand"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var history = flag.Duration("history", 10*time.Second, "how long load runs before the rebalance")

// hottestColor is true once the heat map has been drawn with load. It reads a copy, because Chromium warns of
// repeated reads of one canvas.
const hottestColor = `(() => {
	const canvas = document.querySelector('canvas'), copy = new OffscreenCanvas(canvas.width, canvas.height).getContext('2d');
	copy.drawImage(canvas, 0, 0);
	return new Uint32Array(copy.getImageData(0, 0, canvas.width, canvas.height).data.buffer).includes(0xff96e8fd);
})()`

func TestPageDuringRebalance(t *testing.T) {
	var starts []string
	for _, kind := range []string{"configmaps", "events", "jobs", "leases", "pods", "secrets"} {
		for _, namespace := range []string{"api", "auth", "ci", "db", "mail", "ops", "shop", "web"} {
			starts = append(starts, "/registry/"+kind+"/"+namespace)
		}
	}
	c := newCluster(t, 5, "--region-replicas=3", "--region-split-keys="+strings.Join(starts[1:], ","),
		"--region-snapshot-rate=1048576", "--region-split-bytes=8388608", "--unsafe-no-fsync").inZones("east", "north", "north", "west", "west").start()
	c.Braid("store", "drain", "n5").Succeeds()
	rng := rand.New(rand.NewPCG(1, 1))
	for _, start := range starts {
		var puts []clientv3.Op
		for i := range 16 + rng.IntN(112) {
			value := make([]byte, 6<<10)
			tc.Must(t, tc.ErrOf(cryptorand.Read(value)))
			puts = append(puts, clientv3.OpPut(fmt.Sprint(start, "/", i, "/data"), string(value)))
		}
		bounds.Eventually(t, "writing", func(context.Context) error { return tc.ErrOf(c.client.Txn(t.Context()).Then(puts...).Commit()) })
	}
	for _, endpoint := range c.Endpoints() { // sizes count flushed data
		tc.Must(t, tc.ErrOf(c.client.Defragment(t.Context(), endpoint)))
	}
	began := time.Now()
	stop := c.load(96, 150*time.Millisecond, func(ctx context.Context, i int) error {
		// A steady hot spot, a band that moves through the keys, and background load.
		at := []float64{27 + 0.8*rand.NormFloat64(), 4 + time.Since(began).Seconds()/4 + 1.5*rand.NormFloat64(), 48 * rand.Float64()}[i%3]
		key := fmt.Sprint(starts[max(int(at), 0)%len(starts)], "/", i%100)
		if i%10 == 0 {
			return tc.ErrOf(c.client.Put(ctx, key, "value"))
		}
		return tc.ErrOf(c.client.Get(ctx, key))
	})
	b := newBrowser(t)
	tc.Must(t, proc.Wait(t.Context(), *history))
	b.post("/url", object{"url": c.Nodes[0].ClientURL() + "/status"})
	const replicasOfN5 = "Number(document.querySelector('#nodes tr:last-child td:nth-child(3)')?.textContent)"
	b.await(replicasOfN5 + " === 0")
	b.await(hottestColor)
	b.await("[...document.querySelectorAll('#nodes .zone .name')].map(e => e.textContent).join() === 'Zone east,Zone north,Zone west'")
	b.await(`/^0\.\d\d of \d.*MiB of .*iB\S/.test([...document.querySelectorAll('#nodes tr:last-child td')].slice(-3).map(e => e.textContent).join(''))`)
	b.await(`['#reads', '#writes'].every(id => /median [\d.]+ ms99% [\d.]+ m?s/.test(document.querySelector(id + ' .values').textContent))`)

	// The scheduler fills the empty node, and the page follows without a reload.
	c.Braid("store", "drain", "n5", "--undo").Succeeds()
	b.await(replicasOfN5 + " > 2 && [...document.querySelectorAll('#moves tr:has(.active)')].some(row => /^move.*→ n5/.test(row.textContent))")
	b.resize(1440, 1550)
	b.screenshot("rebalance")

	tc.Must(t, errors.Join(c.Nodes[1].Kill(), c.Nodes[3].Kill()))
	b.awaitText("#findings", "n4 is down")
	b.awaitText("#findings", "no voter to spare")
	b.awaitText("#findings", "braid recover --lost n2,n4")
	b.awaitText("#summary", "3 of 5")
	b.awaitText("#contributors", "from 3 of 5 nodes")
	b.await("/failed (?!0\\/s)\\d/.test(document.querySelector('#errors .values').textContent)")
	stop()
	b.await("[...new Set([...document.querySelectorAll('#regions s')].map(e => e.textContent))].sort().join() === 'n2,n4'")
	b.awaitText("#nodes tbody tr:nth-child(3)", "Zone north1 of 2 up")
	b.emulate("setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": "dark"}}})
	b.resize(1440, 2200)
	b.screenshot("incident")
	b.resize(420, 2200)
	b.await("document.documentElement.scrollWidth <= innerWidth")
	b.screenshot("narrow")
	b.checkConsole()

	tc.Must(t, c.Nodes[0].Kill())
	b.awaitText("#error", "Not up to date")
}

func TestPageWithMarkupAndAuth(t *testing.T) {
	const markup = `<img id="parsed" src=icon.svg><script>document.title='parsed'</script>&amp;`
	c := newCluster(t, 1, "--region-split-keys="+markup+`,\xff\x0a`, "--zone=<b>zone</b>").start()
	stop := c.load(128, 50*time.Millisecond, func(ctx context.Context, _ int) error { return tc.ErrOf(c.client.Get(ctx, markup)) })
	b := newBrowser(t)
	b.post("/url", object{"url": c.Nodes[0].ClientURL() + "/status/"})
	b.awaitText("#findings", "<script>document.title='parsed'</script>&amp;")
	b.awaitText("#nodes", "<b>zone</b>")
	b.awaitText("#regions", quotedKey(markup))
	b.awaitText("#regions", `\xff\n`)
	b.mouse(b.overChart(0))
	b.awaitText("#tooltip", quotedKey(markup))
	b.await("!document.querySelector('#parsed') && document.title.startsWith('Braid')")
	b.screenshot("markup")
	stop()
	b.search(markup)
	b.awaitText("#selection", "1 of 3 regions")
	b.checkConsole()

	b.post("/url", object{"url": "about:blank"})
	c.EnableAuth("secret")
	b.post("/url", object{"url": "http://root:secret@" + c.Nodes[0].Endpoint() + "/status/"})
	b.awaitText("#regions", quotedKey(markup))
}

func TestPageWithLongKeysAndZoneRisk(t *testing.T) {
	long := strings.Repeat(`\xfe\x01`, 200)
	c := newCluster(t, 3, "--region-split-keys=a"+long+",b"+long+",c").inZones("a", "a", strings.Repeat("z", 253)).start()
	b := newBrowser(t)
	b.post("/url", object{"url": c.Nodes[0].ClientURL() + "/status/"})
	b.awaitText("#findings", "losing zone a would stop all writes")
	b.await("document.querySelectorAll('#nodes .zone .badge').length === 1")
	b.awaitText("#nodes .zone:has(.badge)", "Zone a2 of 2 up")
	const lowRows = "[...document.querySelectorAll('#regions tr')].every(row => row.offsetHeight < 40)"
	b.await(lowRows + " && [...document.querySelectorAll('.scroll')].every(e => e.scrollWidth <= e.clientWidth)")
	b.resize(1440, 1900)
	b.screenshot("long-keys")
	b.await("(document.querySelector('#regions code').focus(), !" + lowRows + ")")
	b.checkConsole()
}

func TestPageWithManyRegions(t *testing.T) {
	var keys []string
	for i := 1; i < 10_000; i++ {
		keys = append(keys, fmt.Sprintf("key/%04d", i))
	}
	c := newCluster(t, 1, "--region-split-keys="+strings.Join(keys, ","), "--unsafe-no-fsync").start()
	c.load(4, 30*time.Millisecond, func(ctx context.Context, i int) error {
		return tc.ErrOf(c.client.Get(ctx, []string{"key/7777", keys[rand.IntN(len(keys))]}[i%2]))
	})
	b := newBrowser(t)
	b.post("/url", object{"url": c.Nodes[0].ClientURL() + "/status/"})
	b.awaitText("#selection", "10,000 of 10,000 regions, 50 per column")
	b.await(hottestColor)
	b.await("document.querySelectorAll('*').length < 1000")
	b.screenshot("many-regions")

	began := time.Now()
	b.mouse(b.overChart(0), object{"type": "pointerDown", "button": 0}, b.overChart(130), object{"type": "pointerUp", "button": 0})
	b.await("/^1,[01][05]0 of 10,000/.test(document.querySelector('#selection').textContent)")
	b.post("/back", object{})
	b.awaitText("#selection", "10,000 of")
	b.click("#next")
	b.awaitText("#regions tbody tr", "key/0020")
	b.click("#sort [value=load]")
	b.awaitText("#regions tbody td:nth-child(2)", "key/7777")
	b.search("key/77")
	b.awaitText("#selection", "101 of")
	t.Logf("five interactions took %v", time.Since(began))
	b.checkConsole()
}

func TestPageUsage(t *testing.T) {
	const markup = `/registry/<img id="parsed" src=icon.svg>&amp;/`
	c := newCluster(t, 1).start()
	for i, key := range []string{
		"/registry/key", "/registry/\xff\n\\\u202e%+#/a/b", "/registry/" + strings.Repeat("long", 200) + "/a", markup + "a", "/registry/pods/a", "/registry/events/a",
	} {
		for range 1 + i%3 {
			tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), key, strings.Repeat("v", 9000*i*i))))
		}
	}
	for i := range 30 {
		tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), fmt.Sprint("/registry/pods/", i), "v")))
	}
	c.load(2, 20*time.Millisecond, func(ctx context.Context, _ int) error { return tc.ErrOf(c.client.Get(ctx, markup+"b")) })
	b := newBrowser(t)
	b.post("/url", object{"url": c.Nodes[0].ClientURL() + "/status/"})
	b.awaitText("#summary", "Revision")
	b.click("#usage-form button")
	b.awaitText("#usage tbody", "/registry/")
	b.click("#usage button")
	b.awaitText("#usage", quotedKey(markup))
	b.expectText("#usage tbody tr", "/registry/events/")
	b.expect("!document.querySelector('#parsed') && [...document.querySelectorAll('#usage tr')].every(row => row.offsetHeight < 40)")
	b.expect("document.querySelector('#usage').offsetWidth <= document.querySelector('#usage').parentNode.clientWidth")
	b.expect("new Set([...document.querySelectorAll('#usage tbody tr')].slice(0, -1).map(row => row.offsetHeight)).size === 1")
	b.resize(1440, 1500)
	b.screenshot("usage")

	b.click("#usage tr:nth-child(5) button")
	b.awaitText("#usage", `/registry/\xff\n\\\u202e%+#/a/`)
	b.click("#usage-path button:nth-child(2)")
	b.awaitText("#usage", quotedKey(markup))
	b.click("#usage tr:nth-child(2) button")
	b.awaitText("#usage", "11 more")
	b.resize(420, 2200)
	b.await("document.documentElement.scrollWidth <= innerWidth")
	b.checkConsole()
}

func TestPageTenants(t *testing.T) {
	c := newCluster(t, 1).start()
	for key, size := range map[string]int{"/t/a/k": 900 << 10, "/t/b/k": 100 << 10} {
		tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), key, strings.Repeat("v", size))))
	}
	c.Braid("limit", "set", "/t/*/", "--size", "1MiB", "--rate", "10").Succeeds()
	c.load(200, 50*time.Millisecond, func(ctx context.Context, _ int) error { return tc.ErrOf(c.client.Put(ctx, "/t/a/flood", "")) })
	c.load(1, 50*time.Millisecond, func(ctx context.Context, _ int) error { return tc.ErrOf(c.client.Get(ctx, "/t/absent")) })
	b := newBrowser(t)
	b.post("/url", object{"url": c.Nodes[0].ClientURL() + "/status/"})
	b.awaitText("#findings", "its rate refuses")
	b.expectText("#findings", "braid limit set PREFIX --rate RATE")
	b.post("/element/"+b.find("#usage-prefix")[elementKey]+"/value", object{"text": "/t/"})
	b.click("#usage-form button")
	b.awaitText("#usage thead", "QuotaRateRefused/s")
	const limitsOfRow = "new RegExp(arguments[1]).test([...document.querySelectorAll(arguments[0] + ' td')].slice(-3).map(e => e.textContent).join('|'))"
	b.expect(limitsOfRow, "#usage tbody tr:nth-child(1)", `^88% of 1(\.0)? MiB\|[1-9]\d*% of 10/s\|(?!0$)\d`)
	b.expect(limitsOfRow, "#usage tbody tr:nth-child(2)", `^10% of 1(\.0)? MiB\|0% of 10/s\|0$`)
	b.expectText("#usage tbody tr:nth-child(3)", "other keys")
	b.resize(1440, 1500)
	b.screenshot("tenants")
	b.resize(420, 2200)
	b.await("document.documentElement.scrollWidth <= innerWidth")
	b.checkConsole()
}

package doctor

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	tc "braid/cmd/tests/testcluster"
)

// quotedKey writes a key as braid region list does.
func quotedKey(key string) string { return strings.ReplaceAll(strconv.Quote(key), " ", `\x20`) }

func (c *cluster) openPage(fragment string) *browser {
	b := newBrowser(c.T)
	b.post("/url", object{"url": c.Nodes[0].ClientURL() + "/status/" + fragment})
	b.awaitText("#summary", "Revision")
	return b
}

func TestPageNamesBusiestPrefix(t *testing.T) {
	c := newCluster(t, 1).start()
	put := func(key string, size int) {
		tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), key, strings.Repeat("v", size))))
	}
	for i := range 24 {
		put(fmt.Sprintf("/idle%02d/key", i), 10_000)
	}
	for i := range 5 {
		put(fmt.Sprint("/many/", i), 1)
		put("/rewritten/key", 100)
	}
	put("/small/key", 1)
	c.load(2, 20*time.Millisecond, func(ctx context.Context, _ int) error { return tc.ErrOf(c.client.Get(ctx, "/small/key")) })
	b := c.openPage("")
	b.click("#usage-form button")
	b.awaitText("#usage", "7 more")
	b.expectText("#usage-busiest", `"/small/"`)
	b.expect("document.activeElement.textContent === 'Measure'")
	b.screenshot("busiest")
	for order, first := range map[string]string{"requests": "/small/", "keys": "/many/", "history": "/rewritten/"} {
		b.click("#usage-sort [value=" + order + "]")
		b.awaitText("#usage tbody tr", first)
	}
	b.click("#usage-busiest button")
	b.awaitText("#usage tbody tr", "/small/key")
	b.expect("document.activeElement.closest('#usage-path')")
	b.checkConsole()
}

func TestPageShowsSizeAndMissingSpare(t *testing.T) {
	c := newCluster(t, 3).start()
	for i := range 10 {
		tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), fmt.Sprint("c", i), "value")))
	}
	b := c.openPage("")
	b.awaitText("#summary", "Keys10Data, one copy390 BOn disk, all nodes")
	b.screenshot("size")
	c.KillNodes(c.Nodes[2])
	b.awaitText("#summary", "Keys≈ 10Data, one copy≈ 390 BOn disk, without 1 node")
	b.awaitText("#findings", "no voter to spare")
}

func TestPageUpdatesWhileInUse(t *testing.T) {
	c := newCluster(t, 5, "--region-replicas=3", "--region-split-keys=b,c,d,e").start()
	b := c.openPage("")
	b.resize(1280, 800)
	c.KillNodes(c.Nodes[3])
	b.awaitText("#findings", "n4 is down")
	const command = "[...document.querySelectorAll('article')].find(a => a.textContent.includes('n4 is down')).querySelector('code')"
	b.expect("(window.command = " + command + ", getSelection().selectAllChildren(command), true)")
	c.KillNodes(c.Nodes[1])
	b.awaitText("#findings", "n2 is down")
	b.expect("getSelection().toString().trim() === command.textContent")
	b.expect("document.querySelector('#findings').scrollHeight <= document.querySelector('#findings').clientHeight")
	b.screenshot("several-findings")

	b.expect("(window.key = document.querySelector('#regions code'), key.focus(), true)")
	c.StartNodes(c.Nodes[1], c.Nodes[3])
	b.await("!document.querySelector('#regions s') && !document.querySelector('#findings').textContent.includes('is down')")
	b.expect("document.activeElement === key")
	b.checkConsole()
}

// n2 serves HTTP on a port of its own, and the others on their client URLs.
func TestPageOfDeadNodeLinksToOthers(t *testing.T) {
	c := newCluster(t, 3)
	pageOfN2 := "http://" + tc.FreeAddr(t)
	c.Nodes[1].Args = append(slices.Clip(c.Nodes[1].Args), "--listen-client-http-urls="+pageOfN2)
	b := c.start().openPage("#sort=load")
	b.resize(1440, 600)
	b.awaitText("#summary", "3 of 3")
	b.expect("(scrollTo(0, document.body.scrollHeight), scrollY > 300)")
	c.KillNodes(c.Nodes[0])
	b.awaitText("#error", "Not up to date")
	b.expectText("#error", "n1, which serves this page, does not respond. Try the page of n2, n3.")
	b.expect("scrollY > 300 && document.elementFromPoint(innerWidth / 2, 30).id === 'error'")
	b.expect("document.querySelector('#error a:last-of-type').href === arguments[0]", c.Nodes[2].ClientURL()+"/status/#sort=load")
	b.screenshot("dead-server")
	b.click("#error a")
	b.expect("location.href === arguments[0]", pageOfN2+"/status/#sort=load")
	b.awaitText("#findings", "n1 is down")
}

func TestPageFindsCopiedKeys(t *testing.T) {
	const first, second = "/registry/services/a b/", "/registry/services/a c/"
	c := newCluster(t, 1, fmt.Sprintf("--region-split-keys=0x%x,0x%x", first, second)).start()
	for _, key := range []string{first + "key", second + "key", `"quoted"/key`} {
		tc.Must(t, tc.ErrOf(c.client.Put(t.Context(), key, "v")))
	}
	b := c.openPage("")
	b.paste("#regions tbody tr:nth-child(3) code", "#usage-prefix")
	b.awaitText("#usage-state", "as of")
	b.expectText("#usage tbody tr", quotedKey(second+"key"))
	b.paste("#usage tbody code", "#prefix")
	b.awaitText("#selection", "1 of 3")
	b.expectText("#regions tbody td:nth-child(2)", quotedKey(second))
	b.screenshot("copied-key")

	b.click("#usage-path button")
	b.awaitText("#usage", quotedKey(`"quoted"/`))
	b.click(`#usage button:has([title*=quoted])`)
	b.awaitText("#usage", quotedKey(`"quoted"/key`))
	b.checkConsole()
}

func TestPageHasOneCardForFullQuotas(t *testing.T) {
	c := newCluster(t, 3, "--quota-backend-bytes=1048576").start()
	for i := 0; tc.ErrOf(c.client.Put(t.Context(), fmt.Sprint("/data/", i), strings.Repeat("v", 50<<10))) == nil; i++ {
		if i > 100 {
			t.Fatal("the quota refuses nothing")
		}
	}
	b := c.openPage("")
	b.awaitText("#findings", "NOSPACE alarm")
	b.screenshot("quota")
	b.expect("[...document.querySelectorAll('article')].filter(card => /quota|NOSPACE/.test(card.textContent)).length === 1")
	b.expectText("#findings", "the storage quota: n")
}

func TestPageWithInvalidSearch(t *testing.T) {
	b := newCluster(t, 1, "--region-split-keys=b,c").start().openPage("")
	b.search(`back\slash`)
	b.awaitText("body", "invalid escape")
	b.post("/refresh", object{})
	b.awaitText("body", "invalid escape")
	b.expectText("#search", "invalid escape")
	b.expect("document.querySelector('#prefix').checkVisibility() && document.querySelector('#error').hidden")
	b.screenshot("invalid-search")
	b.search(`back\\slash`)
	b.awaitText("#selection", "1 of 3")
	b.expect("!document.querySelector('#query-error').textContent")
	b.checkConsole()
}

func TestPageTellsKeysApart(t *testing.T) {
	long := "/" + strings.Repeat("é", 100)
	keys := []string{long + "1" + long, long + "2" + long, "a ", "a  "}
	var boundaries []string
	for _, key := range keys {
		boundaries = append(boundaries, fmt.Sprintf("0x%x", key))
	}
	b := newCluster(t, 1, "--region-split-keys="+strings.Join(boundaries, ",")).start().openPage("")
	b.resize(1280, 1500)
	b.screenshot("similar-keys")
	for i, key := range keys {
		b.expectText(fmt.Sprintf("#regions tbody tr:nth-child(%d) td:nth-child(2)", i+2), quotedKey(key))
	}
	// The character that tells the long keys apart lies within its cell.
	b.expect(`(() => {
		const cell = document.querySelector('#regions tbody tr:nth-child(2) td:nth-child(2)'), text = cell.querySelector('.tail')?.firstChild, digit = new Range();
		if (!text) return false;
		digit.setStart(text, text.data.indexOf('1'));
		digit.setEnd(text, text.data.indexOf('1') + 1);
		return digit.getBoundingClientRect().right < cell.getBoundingClientRect().right - 20;
	})()`)
	b.checkConsole()
}

package doctor

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var screenshots = flag.String("screenshots", "", "an existing directory for screenshots of the status page")

// browser is a WebDriver session with headless Chromium.
type browser struct {
	t   *testing.T
	url string
}

type object = map[string]any

func newBrowser(t *testing.T) *browser { return newBrowserAt(t, t.TempDir(), object{}) }

// newBrowserAt takes a home directory, which has the browser's certificates, and its preferences.
func newBrowserAt(t *testing.T, home string, prefs object) *browser {
	chromium, err := exec.LookPath(cmp.Or(os.Getenv("CHROMIUM_BIN"), "chromium"))
	tc.Must(t, err)
	addr := tc.FreeAddr(t)
	_, port, err := net.SplitHostPort(addr)
	tc.Must(t, err)
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-dev-shm-usage", "--hide-scrollbars", "--no-proxy-server",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir=" + t.TempDir(),
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox")
	}
	driver := exec.Command("chromedriver", "--port="+port)
	driver.Env = append(os.Environ(), "HOME="+home)
	driver.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	program := tc.Value(proc.StartProgram(driver, filepath.Join(t.TempDir(), "chromedriver.log")))(t)
	t.Cleanup(func() {
		tc.Must(t, syscall.Kill(-program.PID(), syscall.SIGKILL)) // its group includes the browser
		<-program.Exited()
	})
	b := &browser{t, "http://" + addr}
	bounds.Eventually(t, "chromedriver", func(context.Context) error { return b.call("GET", "/status", nil, nil) })
	var session struct{ SessionID string }
	tc.Must(t, b.call("POST", "/session", object{"capabilities": object{"alwaysMatch": object{
		"goog:chromeOptions": object{"binary": chromium, "args": args, "prefs": prefs}, "goog:loggingPrefs": object{"browser": "WARNING"},
	}}}, &session))
	b.url += "/session/" + session.SessionID
	t.Cleanup(func() { tc.Must(t, b.call("DELETE", "", nil, nil)) })
	b.resize(1440, 1110)
	// A headless window may never get the focus, and then no element matches :focus.
	b.emulate("setFocusEmulationEnabled", object{"enabled": true})
	return b
}

func (b *browser) call(method, path string, params object, result any) error {
	var body bytes.Buffer
	if params != nil {
		tc.Must(b.t, json.NewEncoder(&body).Encode(params))
	}
	req, err := http.NewRequest(method, b.url+path, &body)
	tc.Must(b.t, err)
	resp, err := (&http.Client{Timeout: patience}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var reply struct{ Value json.RawMessage }
	if err := json.NewDecoder(resp.Body).Decode(&reply); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %.300s", method, path, reply.Value)
	}
	return json.Unmarshal(reply.Value, &result)
}

func (b *browser) post(path string, params object) {
	b.t.Helper()
	tc.Must(b.t, b.call("POST", path, params, nil))
}

func (b *browser) emulate(command string, params object) {
	b.post("/goog/cdp/execute", object{"cmd": "Emulation." + command, "params": params})
}

func (b *browser) resize(width, height int) {
	b.emulate("setDeviceMetricsOverride", object{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false})
}

// elementKey is WebDriver's name for an element's id.
const elementKey = "element-6066-11e4-a52e-4f735466cecf"

func (b *browser) find(selector string) (element map[string]string) {
	tc.Must(b.t, b.call("POST", "/element", object{"using": "css selector", "value": selector}, &element))
	return element
}

func (b *browser) click(selector string) {
	b.post("/element/"+b.find(selector)[elementKey]+"/click", object{})
}

// search types into the search field and presses Enter.
func (b *browser) search(text string) {
	field := "/element/" + b.find("#prefix")[elementKey]
	b.post(field+"/clear", object{})
	b.post(field+"/value", object{"text": text + "\ue007"})
}

// press presses a key together with Control.
func (b *browser) press(key string) {
	const control = "\ue009"
	var actions []object
	for _, step := range [][2]string{{"keyDown", control}, {"keyDown", key}, {"keyUp", key}, {"keyUp", control}} {
		actions = append(actions, object{"type": step[0], "value": step[1]})
	}
	b.post("/actions", object{"actions": []object{{"type": "key", "id": "keyboard", "actions": actions}}})
}

// paste copies an element's text into a field through the clipboard, and presses Enter.
func (b *browser) paste(from, into string) {
	b.expect("(document.activeElement.blur(), getSelection().selectAllChildren(document.querySelector(arguments[0])), true)", from)
	b.press("c")
	b.click(into)
	b.press("a")
	b.press("v")
	b.post("/element/"+b.find(into)[elementKey]+"/value", object{"text": "\ue007"})
}

func (b *browser) mouse(actions ...object) {
	b.post("/actions", object{"actions": []object{{"type": "pointer", "id": "mouse", "actions": actions}}})
}

// overChart moves the mouse to an offset from the chart's center.
func (b *browser) overChart(x int) object {
	return object{"type": "pointerMove", "origin": b.find("canvas"), "x": x, "y": 0}
}

// holds fails unless a JavaScript expression is true.
func (b *browser) holds(expression string, args ...string) error {
	var text *string
	script := "return (" + expression + ") ? null : document.body.innerText"
	tc.Must(b.t, b.call("POST", "/execute/sync", object{"script": script, "args": append([]string{}, args...)}, &text))
	if text != nil {
		return fmt.Errorf("%s %q is false on this page:\n%s", expression, args, *text)
	}
	return nil
}

// await waits until a JavaScript expression is true.
func (b *browser) await(expression string, args ...string) {
	b.t.Helper()
	bounds.Eventually(b.t, "the page", func(context.Context) error { return b.holds(expression, args...) })
}

// expect is await without waiting, and lets the test continue.
func (b *browser) expect(expression string, args ...string) {
	b.t.Helper()
	if err := b.holds(expression, args...); err != nil {
		b.t.Error(err)
	}
}

const hasText = "document.querySelector(arguments[0])?.textContent.includes(arguments[1])"

func (b *browser) awaitText(selector, text string) {
	b.t.Helper()
	b.await(hasText, selector, text)
}

func (b *browser) expectText(selector, text string) {
	b.t.Helper()
	b.expect(hasText, selector, text)
}

// checkConsole fails on script errors, failed requests and policy violations.
func (b *browser) checkConsole() {
	var entries []struct{ Message string }
	tc.Must(b.t, b.call("POST", "/se/log", object{"type": "browser"}, &entries))
	for _, e := range entries {
		b.t.Errorf("browser console: %s", e.Message)
	}
}

func (b *browser) screenshot(name string) {
	if *screenshots != "" {
		var png []byte
		tc.Must(b.t, b.call("GET", "/screenshot", nil, &png))
		tc.Must(b.t, os.WriteFile(filepath.Join(*screenshots, name+".png"), png, 0o644))
	}
}

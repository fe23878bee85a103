package browser

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/internal/wait"
)

// Enter is the key of that name for [Browser.Press].
const Enter = "\uE007"

// patience is the time limit of a command, and of a wait for the page.
const patience = 2 * time.Minute

// A Browser has one tab. Its methods end the test if a command fails.
type Browser struct {
	t   testing.TB
	url string // of the WebDriver session
}

// Start starts a browser with an empty profile, and ends it with the test.
func Start(t testing.TB) *Browser {
	t.Helper()
	program, err := exec.LookPath("chromium")
	pgtest.OK(t, err)
	port, err := ports.Take()
	pgtest.OK(t, err)
	dir, err := os.MkdirTemp("", "browser") //nolint:usetesting // the path of t.TempDir is too long for the browser's Unix socket
	pgtest.OK(t, err)
	driver := exec.Command("chromedriver", "--port="+strconv.Itoa(port)) //nolint:noctx // the cleanup ends it
	driver.Env = append(os.Environ(), "TMPDIR="+dir, "HOME="+dir)
	driver.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	pgtest.OK(t, driver.Start())
	t.Cleanup(func() {
		_ = syscall.Kill(-driver.Process.Pid, syscall.SIGKILL) // the browser is in the same group
		_ = driver.Wait()
		_ = os.RemoveAll(dir)
		ports.Give(port)
	})
	b := &Browser{t: t, url: "http://127.0.0.1:" + strconv.Itoa(port)}
	b.retry(func() error { return b.call(http.MethodGet, "/status", nil, nil) })
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-dev-shm-usage", "--hide-scrollbars", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // Chromium refuses to start as root without it
	}
	var session struct{ SessionID string }
	b.must("/session", object{"capabilities": object{"alwaysMatch": object{
		"acceptInsecureCerts": true, "unhandledPromptBehavior": "ignore", // an alert makes the next command fail
		"goog:chromeOptions": object{"binary": program, "args": args}, "goog:loggingPrefs": object{"browser": "ALL"},
	}}}, &session)
	b.url += "/session/" + session.SessionID
	b.Emulate(1280, 800, false)
	return b
}

type object = map[string]any

func (b *Browser) call(method, path string, body, result any) error {
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body) //nolint:errchkjson // only maps, strings and numbers
	}
	request, err := http.NewRequestWithContext(ctx, method, b.url+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // it was only read
	var answer struct{ Value json.RawMessage }
	switch err := json.NewDecoder(response.Body).Decode(&answer); {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("%s: %.300s", path, answer.Value)
	case result == nil:
		return nil
	}
	return json.Unmarshal(answer.Value, result)
}

func (b *Browser) must(path string, body, result any) {
	b.t.Helper()
	pgtest.OK(b.t, b.call(http.MethodPost, path, body, result))
}

// retry calls try until it returns nil.
func (b *Browser) retry(try func() error) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	for err := try(); err != nil; err = try() {
		if wait.For(ctx, 50*time.Millisecond) != nil {
			b.t.Fatalf("after %v: %v\nthe page shows:\n%s\nits errors: %q", patience, err, b.Text("body"), b.Errors())
		}
	}
}

// Open loads a page.
func (b *Browser) Open(url string) {
	b.t.Helper()
	b.must("/url", object{"url": url}, nil)
}

// Eval returns the value of a JavaScript expression as text. args are in its variable arguments.
func (b *Browser) Eval(expression string, args ...any) (value string) {
	b.t.Helper()
	b.must("/execute/sync", object{"script": "return Promise.resolve(" + expression + ").then(String)", "args": append([]any{}, args...)}, &value)
	return value
}

// Text returns the text of the visible elements that a CSS selector matches.
func (b *Browser) Text(selector string) string {
	b.t.Helper()
	return b.Eval(`[...document.querySelectorAll(arguments[0])].filter(e => e.checkVisibility()).map(e => e.innerText).join("\n")`, selector)
}

// Await waits until Text contains want.
func (b *Browser) Await(selector, want string) {
	b.t.Helper()
	b.retry(func() error {
		if got := b.Text(selector); !strings.Contains(got, want) {
			return fmt.Errorf("%s shows %q, want %q in it", selector, got, want)
		}
		return nil
	})
}

// Click waits for an enabled element, and clicks it with the mouse.
func (b *Browser) Click(selector string) {
	b.t.Helper()
	b.retry(func() error {
		var element map[string]string
		if err := b.call(http.MethodPost, "/element", object{"using": "css selector", "value": selector + ":enabled"}, &element); err != nil {
			return err
		}
		return b.call(http.MethodPost, "/element/"+element["element-6066-11e4-a52e-4f735466cecf"]+"/click", object{}, nil)
	})
}

// Press types keys into the element that has the focus.
func (b *Browser) Press(keys string) {
	b.t.Helper()
	var actions []object
	for _, key := range keys {
		actions = append(actions, object{"type": "keyDown", "value": string(key)}, object{"type": "keyUp", "value": string(key)})
	}
	b.must("/actions", object{"actions": []object{{"type": "key", "id": "keyboard", "actions": actions}}}, nil)
}

// Errors returns the errors in the console since the last call.
func (b *Browser) Errors() (all []string) {
	b.t.Helper()
	var log []struct{ Level, Message string }
	b.must("/se/log", object{"type": "browser"}, &log)
	for _, entry := range log {
		if entry.Level == "SEVERE" || entry.Level == "WARNING" {
			all = append(all, entry.Message)
		}
	}
	return all
}

func (b *Browser) devTools(command string, params object, result any) {
	b.t.Helper()
	b.must("/goog/cdp/execute", object{"cmd": command, "params": params}, result)
}

// Emulate sets the size of the screen, and the colour scheme that the user prefers.
func (b *Browser) Emulate(width, height int, dark bool) {
	b.t.Helper()
	scheme := "light"
	if dark {
		scheme = "dark"
	}
	b.devTools("Emulation.setDeviceMetricsOverride", object{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500}, nil)
	b.devTools("Emulation.setEmulatedMedia", object{"features": []object{
		{"name": "prefers-color-scheme", "value": scheme}, {"name": "prefers-reduced-motion", "value": "reduce"},
	}}, nil)
}

// Screenshot writes the whole page to a PNG file.
func (b *Browser) Screenshot(file string) {
	b.t.Helper()
	var size struct {
		CSSContentSize struct{ Width, Height float64 }
	}
	b.devTools("Page.getLayoutMetrics", object{}, &size)
	var shot struct{ Data []byte }
	b.devTools("Page.captureScreenshot", object{
		"captureBeyondViewport": true, "clip": object{"x": 0, "y": 0, "width": size.CSSContentSize.Width, "height": size.CSSContentSize.Height, "scale": 1},
	}, &shot)
	pgtest.OK(b.t, os.WriteFile(file, shot.Data, 0o644)) //nolint:gosec // a picture for the documentation
}

//! A headless Chromium on the defib host, driven by the DevTools protocol over two pipes: no port, no library.
//!
//! Messages are JSON, terminated by a zero byte, on the browser's descriptors 3 and 4. Its profile is a temporary
//! directory. Console messages and policy violations are collected, so that tests can assert that there are none.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::E2eContext;

const BROWSER_BINARIES: &str = "chromium-headless-shell chromium google-chrome";
/// The timeout for one response; generous, for a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct HeadlessBrowser {
    child: Child,
    stdin: ChildStdin,
    messages: Receiver<Value>,
    last_id: u64,
    session: Option<String>,
    /// Log entries and uncaught exceptions.
    pub(crate) console_errors: Vec<String>,
    _profile: tempfile::TempDir,
}

/// Whether a browser is installed. Skips the test otherwise.
pub(crate) fn has_browser_or_skip() -> bool {
    defib_harness::has_any_program_or_skip(&Vec::from_iter(BROWSER_BINARIES.split(' ')))
}

impl HeadlessBrowser {
    /// Opens a page of this size. What Chromium prints is in the test's output.
    pub(crate) fn open(e2e: &E2eContext, width: u32, height: u32) -> HeadlessBrowser {
        let mut browser = HeadlessBrowser::start(e2e);
        let target = browser.call_devtools("Target.createTarget", json!({"url": "about:blank"}));
        let session =
            browser.call_devtools("Target.attachToTarget", json!({"targetId": target["targetId"], "flatten": true}));
        browser.session = session["sessionId"].as_str().map(str::to_owned);
        for domain in ["Page.enable", "Runtime.enable", "Log.enable"] {
            browser.call_devtools(domain, json!({}));
        }
        browser.set_viewport(width, height);
        browser
    }

    fn start(e2e: &E2eContext) -> HeadlessBrowser {
        let profile = tempfile::tempdir().unwrap();
        let line = format!(
            "for program in {BROWSER_BINARIES}; do command -v $program > /dev/null && exec $program \
             --headless --no-sandbox \
             --disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-component-update \
             --disable-sync --remote-debugging-pipe --user-data-dir={} 3<&0 4>&1 1>&2; done; \
             echo 'no Chromium: deploy/setup.sh judges installs it' >&2; exit 1",
            profile.path().display()
        );
        let mut command = e2e.lab.command_on_defib_host(std::path::Path::new("/bin/sh")).unwrap();
        let command = command.args(["-c", &line]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
        let mut child = command.spawn().unwrap();
        let stdin = child.stdin.take().unwrap();
        let mut reader = BufReader::new(child.stdout.take().unwrap());
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            let mut bytes = Vec::new();
            while reader.read_until(0, &mut bytes).is_ok_and(|read| read > 0) {
                bytes.pop();
                let Ok(message) = serde_json::from_slice(&bytes) else { break };
                if sender.send(message).is_err() {
                    break;
                }
                bytes.clear();
            }
        });
        HeadlessBrowser {
            child,
            stdin,
            messages,
            last_id: 0,
            session: None,
            console_errors: Vec::new(),
            _profile: profile,
        }
    }

    /// Calls a DevTools method and returns its result.
    pub(crate) fn call_devtools(&mut self, method: &str, parameters: Value) -> Value {
        self.try_call(method, parameters).unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    /// Like [`HeadlessBrowser::call_devtools`], but returns an error if the browser has exited or does not respond.
    fn try_call(&mut self, method: &str, parameters: Value) -> Result<Value, RecvTimeoutError> {
        self.last_id += 1;
        let mut message = json!({"id": self.last_id, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            message["sessionId"] = json!(session);
        }
        let mut bytes = serde_json::to_vec(&message).unwrap();
        bytes.push(0);
        self.stdin.write_all(&bytes).map_err(|_| RecvTimeoutError::Disconnected)?;
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let message = self.messages.recv_timeout(remaining)?;
            if message["id"] == self.last_id {
                // Evaluation fails on a page that is being unloaded.
                let is_unloading = method == "Runtime.evaluate" && !message["error"].is_null();
                assert!(is_unloading || message["error"].is_null(), "{method}: {message}");
                return Ok(message["result"].clone());
            }
            match message["method"].as_str() {
                Some("Log.entryAdded") => self.console_errors.push(message["params"]["entry"]["text"].to_string()),
                Some("Runtime.exceptionThrown") => self.console_errors.push(message["params"].to_string()),
                _ => {}
            }
        }
    }

    /// Navigates to a URL and waits until the page has loaded.
    pub(crate) fn navigate(&mut self, url: &str) {
        self.call_devtools("Page.navigate", json!({"url": url}));
        self.wait_until(
            "the page has loaded",
            RESPONSE_TIMEOUT,
            "document.readyState === 'complete' && location.href !== 'about:blank'",
        );
    }

    /// Evaluates a JavaScript expression.
    pub(crate) fn evaluate_js(&mut self, expression: &str) -> Value {
        let params = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        let result = self.call_devtools("Runtime.evaluate", params);
        assert!(result["exceptionDetails"].is_null(), "{expression}: {result}");
        result["result"]["value"].clone()
    }

    /// Waits until an expression is true, and returns how long that took.
    pub(crate) fn wait_until(&mut self, description: &str, timeout: Duration, expression: &str) -> Duration {
        let started = Instant::now();
        while self.evaluate_js(expression) != json!(true) {
            let page_text_js = "document.body ? document.body.innerText : ''";
            if started.elapsed() >= timeout {
                panic!(
                    "not within {} s: {description}; the page says {}",
                    timeout.as_secs(),
                    self.evaluate_js(page_text_js)
                );
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        started.elapsed()
    }

    /// Sets the viewport size; narrow viewports emulate a phone.
    pub(crate) fn set_viewport(&mut self, width: u32, height: u32) {
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500});
        self.call_devtools("Emulation.setDeviceMetricsOverride", size);
    }

    /// Asserts that the page does not scroll horizontally at this width.
    pub(crate) fn assert_fits_width(&mut self, width: u32) {
        self.set_viewport(width, 844);
        let scroll_width = self.evaluate_js("document.documentElement.scrollWidth");
        assert!(scroll_width.as_u64().unwrap() <= u64::from(width), "horizontal scroll: {scroll_width} of {width}");
    }

    /// Asserts that axe-core finds no accessibility violation, in light and in dark mode.
    pub(crate) fn assert_accessible(&mut self, description: &str) {
        static SCRIPT: LazyLock<String> = LazyLock::new(|| {
            let axe = defib_lab::provide_axe_core(&|line| eprintln!("lab: {line}")).unwrap();
            std::fs::read_to_string(axe.path).unwrap()
        });
        for scheme in ["light", "dark"] {
            let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
            self.call_devtools("Emulation.setEmulatedMedia", json!({"features": features}));
            self.evaluate_js(&format!("{}; true", *SCRIPT));
            let violations = self.evaluate_js(
                "axe.run({runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice']})\
                 .then((result) => JSON.stringify(\
                 result.violations.map((one) => [one.id, one.help, \
                 one.nodes.map((node) => node.html + node.failureSummary)]), null, 1))",
            );
            assert_eq!(violations, json!("[]"), "{description}, {scheme}");
        }
        self.call_devtools("Emulation.setEmulatedMedia", json!({"features": []}));
    }

    /// Saves a screenshot if `DEFIB_PICTURES` names a directory.
    pub(crate) fn screenshot(&mut self, name: &str) {
        use base64::Engine as _;
        let Some(dir) = std::env::var_os("DEFIB_PICTURES") else { return };
        let shot =
            self.call_devtools("Page.captureScreenshot", json!({"format": "png", "captureBeyondViewport": true}));
        let bytes = base64::engine::general_purpose::STANDARD.decode(shot["data"].as_str().unwrap()).unwrap();
        std::fs::write(std::path::Path::new(&dir).join(format!("{name}.png")), bytes).unwrap();
    }
}

impl Drop for HeadlessBrowser {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

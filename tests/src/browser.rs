//! Drives one page of a real Chromium browser over the DevTools protocol (JSON over a WebSocket). Tests can
//! inspect the page content, its requests and its errors. `HOLDFAST_BROWSER` names the executable.

use crate::command;
use crate::wait::{LIMIT, wait_for};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;
use tungstenite::{Message, WebSocket, client};

/// DevTools domains to enable in order to receive request and error events.
const DOMAINS: [&str; 4] = ["Page", "Runtime", "Network", "Log"];

/// A browser with one page. The process is killed on drop.
pub struct Browser {
    process: Child,
    socket: WebSocket<TcpStream>,
    page: String,
    last: u64,
    /// URLs that the page has requested.
    requested_urls: Vec<String>,
    /// Uncaught exceptions and browser log entries.
    errors: Vec<String>,
    received: u64,
    _profile: TempDir,
}

impl Browser {
    /// Starts a browser. Certificate errors are ignored, because a cluster issues its own certificates.
    pub fn start() -> Self {
        let program = std::env::var("HOLDFAST_BROWSER").expect("HOLDFAST_BROWSER names a Chromium");
        let profile = tempfile::tempdir().expect("a folder for its profile");
        let mut command = Command::new(program);
        command.args(["--headless", "--no-sandbox", "--disable-gpu", "--ignore-certificate-errors"]);
        command.args(["--remote-debugging-port=0", "--window-size=1280,800"]);
        command.arg(format!("--user-data-dir={}", profile.path().display())).arg("about:blank");
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("the browser starts");

        let mut stderr_lines = BufReader::new(process.stderr.take().expect("it is piped")).lines();
        let url = stderr_lines
            .by_ref()
            .map_while(Result::ok)
            .find_map(|line| Some(line.split_once("DevTools listening on ")?.1.trim().to_owned()));
        let url = url.expect("it says where it listens");
        // Drain stderr, because a full pipe would block the browser.
        std::thread::spawn(move || stderr_lines.for_each(drop));

        let host = url.trim_start_matches("ws://").split('/').next().expect("the URL has a host");
        let stream = TcpStream::connect(host).expect("it listens there");
        stream.set_read_timeout(Some(LIMIT)).expect("a socket takes a limit");
        let (socket, _) = client(&url, stream).expect("it speaks WebSocket");

        let mut browser = Self {
            process,
            socket,
            page: String::new(),
            last: 0,
            requested_urls: Vec::new(),
            errors: Vec::new(),
            received: 0,
            _profile: profile,
        };

        // Open a blank tab through the DevTools protocol, attach to it, and subscribe to its events.
        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        let session = browser.call("Target.attachToTarget", attach);
        browser.page = session["sessionId"].as_str().expect("a session has an id").to_owned();
        DOMAINS.iter().for_each(|domain| _ = browser.call(&format!("{domain}.enable"), json!({})));
        browser
    }

    /// Calls a DevTools method and returns its result. Events that arrive in the meantime are recorded.
    fn call(&mut self, method: &str, params: Value) -> Value {
        self.last += 1;
        let mut request = json!({"id": self.last, "method": method, "params": params});
        if !self.page.is_empty() {
            request["sessionId"] = self.page.clone().into();
        }
        self.socket.send(Message::text(request.to_string())).expect("the browser listens");
        loop {
            let message = self.socket.read().expect("the browser answers");
            let Ok(text) = message.to_text() else { continue };
            let mut said: Value = serde_json::from_str(text).unwrap_or_default();
            if said["id"] == self.last {
                // A navigation, such as that after a logout, drops the pending calls. Ask the new page.
                if said["error"]["message"] == "Inspected target navigated or closed" {
                    return self.call(method, request["params"].take());
                }
                assert!(said["error"].is_null(), "{method}: {}", said["error"]);
                return said["result"].take();
            }
            self.record_event(&said);
        }
    }

    fn record_event(&mut self, said: &Value) {
        let params = &said["params"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        match said["method"].as_str().unwrap_or_default() {
            "Network.requestWillBeSent" => self.requested_urls.push(text(&params["request"]["url"])),
            "Network.webSocketCreated" => self.requested_urls.push(text(&params["url"])),
            "Network.dataReceived" => {
                self.received += params["encodedDataLength"].as_u64().unwrap_or_default()
            }
            "Runtime.exceptionThrown" => self.errors.push(params["exceptionDetails"].to_string()),
            "Log.entryAdded" => {
                let entry = &params["entry"];
                self.errors.push(format!("{}: {}", text(&entry["source"]), text(&entry["text"])));
            }
            _ => {}
        }
    }

    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// Evaluates a JavaScript expression on the page. If the result is a promise, awaits it.
    pub fn evaluate(&mut self, expression: &str) -> Value {
        let asked = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let mut result = self.call("Runtime.evaluate", asked);
        assert!(result["exceptionDetails"].is_null(), "{expression}: {}", result["exceptionDetails"]);
        result["result"]["value"].take()
    }

    /// Returns the visible text of the page.
    pub fn text(&mut self) -> String {
        self.evaluate("document.body?.innerText ?? ''").as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the page text contains all of `words`.
    pub fn wait_text(&mut self, words: &[&str]) {
        wait_for(&format!("{words:?} on the page"), LIMIT, || {
            let text = self.text();
            words.iter().all(|word| text.contains(word)).then_some(())
        });
    }

    /// Presses a key, such as `Enter`, `Tab` or `k`, with Ctrl held down or not.
    pub fn press(&mut self, key: &str, with_ctrl: bool) {
        let (code, text) = match key {
            "Enter" => (13, "\r"),
            "Tab" => (9, ""),
            letter => (u32::from(letter.to_ascii_uppercase().as_bytes()[0]), ""),
        };
        let modifiers = if with_ctrl { 2 } else { 0 };
        for kind in ["keyDown", "keyUp"] {
            let text = if kind == "keyDown" { text } else { "" };
            let event = json!({
                "type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code, "text": text, "modifiers": modifiers,
            });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Types text at the cursor.
    pub fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Emulates a screen of the given size with a dark or light colour scheme.
    pub fn emulate_screen(&mut self, width: u32, height: u32, is_dark: bool) {
        let screen = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", screen);
        let scheme = if is_dark { "dark" } else { "light" };
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.call("Emulation.setEmulatedMedia", media);
    }

    /// Returns the number of bytes received so far, before decompression.
    pub fn received(&mut self) -> u64 {
        // Evaluate a dummy expression, so that all pending network events are received and counted first.
        self.evaluate("0");
        self.received
    }

    /// Returns the value of one of the page's cookies, even if it is `HttpOnly`.
    pub fn cookie(&mut self, name: &str) -> Option<String> {
        let all = self.call("Network.getCookies", json!({}));
        let found = all["cookies"].as_array()?.iter().find(|cookie| cookie["name"] == name)?;
        found["value"].as_str().map(str::to_owned)
    }

    pub fn requested_urls(&self) -> &[String] {
        &self.requested_urls
    }

    /// Returns all uncaught exceptions and browser log entries so far.
    pub fn errors(&self) -> &[String] {
        &self.errors
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Kill the whole process group, because the executable is a wrapper script. Ignore errors: the
        // browser may have exited already.
        let _ = command::run("kill", &["-s", "KILL", "--", &format!("-{}", self.process.id())]);
        let _ = self.process.wait();
    }
}

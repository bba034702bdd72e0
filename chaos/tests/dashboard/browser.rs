//! Chromium, driven by its own driver: WebDriver, JSON over HTTP.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// Longest wait for something that is to appear on a page.
const SOON_MS: u64 = 90_000;
/// WebDriver, section 12: the field of an element reference.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// One window.
pub(super) struct Browser {
    port: u16,
    session: String,
    /// Leads a process group, which the browser is in.
    driver: Child,
    _profile: tempfile::TempDir,
}

impl Drop for Browser {
    /// A browser outlives its driver.
    fn drop(&mut self) {
        let leader = self.driver.id().and_then(|id| i32::try_from(id).ok());
        if let Some(group) = leader.and_then(rustix::process::Pid::from_raw) {
            // The driver is not reaped yet, so the group exists.
            let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        }
    }
}

impl Browser {
    pub(super) async fn start() -> Self {
        let profile = tempfile::tempdir().unwrap();
        let mut driver = Command::new("chromedriver")
            .arg("--port=0")
            .env("HOME", profile.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .expect("chromedriver is installed");
        let mut lines = BufReader::new(driver.stdout.take().unwrap()).lines();
        let port = loop {
            let line = lines.next_line().await.unwrap().expect("the driver starts");
            let port = line
                .split_once("successfully on port ")
                .map(|(_, port)| port.trim_end_matches('.'));
            if let Some(port) = port.and_then(|port| port.parse().ok()) {
                break port;
            }
        };
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        let arguments = [
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-first-run",
            &format!("--user-data-dir={}", profile.path().display()),
        ];
        let mut browser = Self {
            port,
            session: String::new(),
            driver,
            _profile: profile,
        };
        let wanted = json!({"capabilities": {"alwaysMatch": {
            // The cluster's authority is none of the browser's.
            "acceptInsecureCerts": true,
            // A live page has no buttons for a node while its state is unknown: a search waits.
            "timeouts": {"script": SOON_MS, "pageLoad": SOON_MS, "implicit": SOON_MS},
            "goog:chromeOptions": {"args": arguments},
        }}});
        let made = browser.ask("POST", "/session", &wanted).await;
        browser.session = made["sessionId"].as_str().unwrap().to_owned();
        browser
    }

    /// A command of the protocol; its value.
    async fn ask(&self, method: &str, path: &str, body: &Value) -> Value {
        let (status, value) = self.try_ask(method, path, body).await;
        assert!(status == 200, "{method} {path} {body}: {value}");
        value
    }

    async fn try_ask(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let body = if method == "POST" {
            body.to_string()
        } else {
            String::new()
        };
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{}\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.port,
            body.len()
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        // The driver leaves the connection open: the head says how long the answer is.
        let mut stream = BufReader::new(stream);
        let (mut status, mut length) = (0, 0);
        loop {
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            let line = line.trim().to_ascii_lowercase();
            if line.is_empty() {
                break;
            } else if let Some(rest) = line.strip_prefix("http/1.1 ") {
                status = rest[..3].parse().unwrap();
            } else if let Some(rest) = line.strip_prefix("content-length:") {
                length = rest.trim().parse().unwrap();
            }
        }
        let mut answer = vec![0; length];
        stream.read_exact(&mut answer).await.unwrap();
        let mut answer: Value = serde_json::from_slice(&answer).unwrap();
        (status, answer["value"].take())
    }

    async fn of_session(&self, method: &str, path: &str, body: &Value) -> Value {
        let path = format!("/session/{}{path}", self.session);
        self.ask(method, &path, body).await
    }

    pub(super) async fn open(&self, address: &str) {
        self.of_session("POST", "/url", &json!({"url": address}))
            .await;
    }

    async fn find(&self, xpath: &str) -> String {
        let by = json!({"using": "xpath", "value": xpath});
        let found = self.of_session("POST", "/element", &by).await;
        found[ELEMENT].as_str().unwrap().to_owned()
    }

    /// Clicks the link or button that says this; in the row that says `row`, if that is not empty.
    /// Returns when the page that it leads to is there.
    pub(super) async fn click(&self, row: &str, text: &str) {
        let within = if row.is_empty() {
            String::new()
        } else {
            format!("//tr[contains(., '{row}')]")
        };
        let xpath = format!("{within}//*[self::a or self::button][contains(., '{text}')]");
        self.script("window.isLeft = true").await;
        loop {
            let element = self.find(&xpath).await;
            let path = format!("/session/{}/element/{element}/click", self.session);
            let (status, value) = self.try_ask("POST", &path, &json!({})).await;
            // A live page may have drawn itself anew in between.
            if value["error"] != "stale element reference" {
                assert!(status == 200, "{xpath}: {value}");
                break;
            }
        }
        self.until("!window.isLeft").await;
    }

    /// Opens a page through the navigation.
    pub(super) async fn go_to(&self, group: &str, page: &str) {
        self.click("", group).await;
        self.click("", page).await;
    }

    /// Types into the field of this name; `\u{E007}` is Enter.
    pub(super) async fn type_into(&self, name: &str, text: &str) {
        let element = self.find(&format!("//*[@name='{name}']")).await;
        let body = json!({"text": text});
        self.of_session("POST", &format!("/element/{element}/value"), &body)
            .await;
    }

    pub(super) async fn script(&self, code: &str) -> Value {
        let body = json!({"script": code, "args": []});
        self.of_session("POST", "/execute/sync", &body).await
    }

    /// Waits until the page, without being asked for again, says this.
    pub(super) async fn sees(&self, words: &str) {
        let condition = format!("document.body.innerText.includes({})", json!(words));
        self.until(&condition).await;
    }

    /// Waits for a whole page on which an expression is true. The driver may answer a click or a
    /// key before the old page is left, and a script ends with its page: it is sent anew, at each
    /// frame.
    pub(super) async fn until(&self, condition: &str) {
        let code = format!(
            "requestAnimationFrame(() => arguments[0](document.readyState == 'complete' && {condition}))"
        );
        let path = format!("/session/{}/execute/async", self.session);
        let body = json!({"script": code, "args": []});
        let began = Instant::now();
        loop {
            let is_last = began.elapsed().as_millis() > SOON_MS.into();
            let (_, value) = self.try_ask("POST", &path, &body).await;
            if value == true {
                return;
            } else if is_last {
                let text = self.script("return document.body.innerText").await;
                panic!("{condition} stays {value}\n{text}");
            }
        }
    }

    /// A window of this size, as it is seen in light or in the dark.
    pub(super) async fn appear(&self, (width, height): (u32, u32), is_dark: bool) {
        let scheme = if is_dark { "dark" } else { "light" };
        let media = json!({"cmd": "Emulation.setEmulatedMedia", "params": {
            "features": [{"name": "prefers-color-scheme", "value": scheme}]}});
        self.of_session("POST", "/goog/cdp/execute", &media).await;
        let size = json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": {
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}});
        self.of_session("POST", "/goog/cdp/execute", &size).await;
    }

    /// Keeps a picture of the whole page.
    pub(super) async fn picture(&self, name: &str) {
        self.capture(name, json!({"captureBeyondViewport": true}))
            .await;
    }

    /// The top of the page, small: docs/dashboard.png is a copy of it.
    pub(super) async fn picture_for_readme(&self) {
        self.appear((1440, 1000), false).await;
        let clip = json!({"x": 0, "y": 0, "width": 1425, "height": 775, "scale": 0.7});
        self.capture("readme", json!({"clip": clip})).await;
        self.appear(super::DESK, false).await;
    }

    async fn capture(&self, name: &str, params: Value) {
        let whole = json!({"cmd": "Page.captureScreenshot", "params": params});
        let taken = self.of_session("POST", "/goog/cdp/execute", &whole).await;
        let file = pictures().join(format!("{name}.png"));
        std::fs::create_dir_all(pictures()).unwrap();
        std::fs::write(&file, from_base64(taken["data"].as_str().unwrap())).unwrap();
    }
}

/// Beside what cargo has built: what CI keeps.
pub(super) fn pictures() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("screenshots")
}

fn from_base64(text: &str) -> Vec<u8> {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digit = |byte| DIGITS.iter().position(|digit| *digit == byte);
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0usize, 0);
    for value in text.bytes().filter_map(digit) {
        bits = (bits << 6 | value) & 0xFFFF;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push(u8::try_from(bits >> count & 0xFF).unwrap());
        }
    }
    bytes
}

//! `orc ui`, and a real Chromium in the network of a machine, driven through WebDriver.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use super::{Machine, eventually, eventually_some};

const DRIVER: &str = "127.0.0.1:9515";

/// A running `orc ui`.
pub(crate) struct Dashboard<'a> {
    machine: &'a Machine,
    process: Child,
    pub(crate) link: String,
}

impl<'a> Dashboard<'a> {
    pub(crate) fn start(machine: &'a Machine, args: &[&str]) -> Self {
        let mut process = machine
            .orc_command(args)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("orc starts");
        let link = BufReader::new(process.stdout.as_mut().expect("a pipe"))
            .lines()
            .next();
        Self {
            machine,
            process,
            link: link.expect("a link").expect("text"),
        }
    }

    /// Sends a request with `curl`, and returns the status and the headers.
    pub(crate) fn ask(&self, url: &str, flags: &[&str]) -> String {
        self.machine
            .program(Path::new("curl"), &[&["-sSi", url], flags].concat())
            .ok()
            .to_owned()
    }

    /// Returns the body of a page below the link.
    pub(crate) fn page(&self, path: &str) -> String {
        let url = format!("{}{path}", self.link);
        self.machine
            .program(Path::new("curl"), &["-sSf", &url])
            .ok()
            .to_owned()
    }

    /// Confirms the plan of an action, and returns its result or its refusal.
    pub(crate) fn act(&self, form: &str) -> Result<Value, String> {
        let digest = self.post("plan", form)?["digest"].take();
        self.post(
            "actions",
            &format!("{form}&plan={}", digest.as_str().expect("a digest")),
        )
    }

    /// Sends a form to `plan` or `actions`, and returns the answer or the refusal.
    pub(crate) fn post(&self, path: &str, form: &str) -> Result<Value, String> {
        let host = self.link.split('/').nth(2).expect("a host");
        let (origin, url) = (
            format!("Origin: http://{host}"),
            format!("{}{path}", self.link),
        );
        let flags = ["-s", "--fail-with-body", "-H", &origin, "-d", form, &url];
        let answer = self.machine.program(Path::new("curl"), &flags);
        match answer.code {
            0 => Ok(answer.json().remove(0)),
            _ => Err(answer.stdout),
        }
    }
}

impl Drop for Dashboard<'_> {
    fn drop(&mut self) {
        stop(self.machine, &mut self.process, "orc ui");
    }
}

/// `nsenter` passes no signal on, so this ends the program inside the machine.
fn stop(machine: &Machine, process: &mut Child, command: &str) {
    for pid in machine.pids_of(command) {
        let _ = machine.shell(&format!("kill -KILL {pid}"));
    }
    let _ = process.kill();
    let _ = process.wait();
}

pub(crate) struct Browser<'a> {
    machine: &'a Machine,
    driver: Child,
    session: String,
}

impl<'a> Browser<'a> {
    pub(crate) fn start(machine: &'a Machine) -> Self {
        Self::with_flags(machine, &[])
    }

    pub(crate) fn with_flags(machine: &'a Machine, further: &[&str]) -> Self {
        skip::unless_installed(&["chromium", "chromedriver", "curl"]);
        let mut driver = machine.command(Path::new("chromedriver"));
        let driver = driver
            .arg("--port=9515")
            .env("TMPDIR", machine.work())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("chromedriver starts");
        let mut browser = Self {
            machine,
            driver,
            session: String::new(),
        };
        let mut flags = vec![
            "--headless",
            "--disable-gpu",
            "--disable-background-networking",
            "--disable-component-update",
            "--window-size=1280,900",
        ];
        flags.extend(further);
        // Chromium refuses to run as root with its sandbox.
        flags.extend((machine.shell("id -u").ok() == "0").then_some("--no-sandbox"));
        let options = json!({"goog:chromeOptions": {"args": flags}, "goog:loggingPrefs": {"browser": "SEVERE"}});
        let session = eventually_some("the browser starts", || {
            browser
                .call("", &json!({"capabilities": {"alwaysMatch": options}}))
                .ok()
        });
        browser.session = format!("/{}", session["sessionId"].as_str().expect("an id"));
        browser
    }

    fn call(&self, path: &str, body: &Value) -> Result<Value, String> {
        let url = format!("{DRIVER}/session{}{path}", self.session);
        // A script can be longer than an argument may be.
        let request = tempfile::NamedTempFile::new_in(self.machine.work()).expect("a file");
        std::fs::write(&request, body.to_string()).expect("the request is written");
        let file = format!("@{}", request.path().display());
        let answer = self.machine.program(
            Path::new("curl"),
            &["-sS", "--fail-with-body", "--json", &file, &url],
        );
        match answer.code {
            0 => Ok(answer.json().remove(0)["value"].take()),
            _ => Err(answer.stdout + &answer.stderr),
        }
    }

    pub(crate) fn open(&self, url: &str) {
        self.call("/url", &json!({"url": url}))
            .expect("the page loads");
    }

    /// Returns the value of an expression in the page.
    pub(crate) fn eval(&self, expression: &str) -> Value {
        self.run(expression).expect("the script runs")
    }

    fn run(&self, expression: &str) -> Result<Value, String> {
        self.call(
            "/execute/sync",
            &json!({"script": format!("return {expression}"), "args": []}),
        )
    }

    /// Returns the visible text of the elements that match a selector.
    pub(crate) fn text(&self, selector: &str) -> String {
        let texts = format!(
            "[...document.querySelectorAll({})].map(element => element.innerText ?? element.textContent).join(' ')",
            json!(selector)
        );
        // The script fails while the browser goes to another page.
        let text = self.run(&texts).unwrap_or_default();
        Vec::from_iter(text.as_str().unwrap_or_default().split_whitespace()).join(" ")
    }

    pub(crate) fn shows(&self, selector: &str, text: &str) {
        eventually(&format!("`{selector}` shows `{text}`"), || {
            self.text(selector).contains(text)
        });
    }

    /// Sends a command to an element, as soon as that takes it.
    fn on(&self, selector: &str, command: &str, body: &Value) {
        eventually(&format!("`{selector}` takes a {command}"), || {
            let found = self
                .call(
                    "/element",
                    &json!({"using": "css selector", "value": selector}),
                )
                .unwrap_or_default();
            let id = found
                .as_object()
                .and_then(|found| found.values().next()?.as_str());
            id.is_some_and(|id| self.call(&format!("/element/{id}/{command}"), body).is_ok())
        });
    }

    pub(crate) fn click(&self, selector: &str) {
        self.on(selector, "click", &json!({}));
    }

    /// Types keys into an element. `\n` is Enter.
    pub(crate) fn press(&self, selector: &str, keys: &str) {
        self.on(
            selector,
            "value",
            &json!({"text": keys.replace('\n', "\u{e007}")}),
        );
    }

    /// Moves the pointer to the right edge of an element.
    pub(crate) fn point_at(&self, selector: &str) {
        let area = self.eval(&format!(
            "document.querySelector({}).getBoundingClientRect()",
            json!(selector)
        ));
        let [x, y] =
            ["right", "bottom"].map(|side| area[side].as_f64().expect("a number") as u64 - 3);
        let mouse = json!({"type": "pointer", "id": "mouse", "actions": [{"type": "pointerMove", "x": x, "y": y}]});
        self.call("/actions", &json!({"actions": [mouse]}))
            .expect("the pointer moves");
    }

    pub(crate) fn resize(&self, width: u32, height: u32) {
        self.call("/window/rect", &json!({"width": width, "height": height}))
            .expect("the window changes");
    }

    /// Makes pages narrower than a window can be.
    pub(crate) fn emulate_width(&self, width: u32) {
        let screen =
            json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        let command = json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": screen});
        self.call("/goog/cdp/execute", &command)
            .expect("the width changes");
    }

    pub(crate) fn set_cookie(&self, url: &str, name: &str, value: &str) {
        let cookie = json!({"url": url, "name": name, "value": value});
        let command = json!({"cmd": "Network.setCookie", "params": cookie});
        self.call("/goog/cdp/execute", &command)
            .expect("the cookie is set");
    }

    /// Makes pages use the color scheme `light` or `dark`.
    pub(crate) fn prefer(&self, scheme: &str) {
        let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        let command =
            json!({"cmd": "Emulation.setEmulatedMedia", "params": {"features": features}});
        self.call("/goog/cdp/execute", &command)
            .expect("the scheme changes");
    }

    /// Presses the button with this label, and waits for the plan of its action.
    pub(crate) fn ask(&self, label: &str) {
        // An update of the page can replace a button just before its key.
        eventually(&format!("the page asks `{label}?`"), || {
            self.eval("document.querySelector('dialog').close()");
            self.press(&format!("button[aria-label='{label}']"), "\n");
            self.text("dialog[open]").contains(&format!("{label}?"))
        });
        self.awaits_confirmation();
    }

    pub(crate) fn awaits_confirmation(&self) {
        eventually("the dialog has a plan", || {
            !self.text("#confirm:enabled").is_empty()
        });
    }

    /// Confirms the action of the button with this label, and waits for its result.
    pub(crate) fn perform(&self, label: &str, result: &str) {
        self.ask(label);
        self.click("#confirm");
        self.shows("#toast, #refusal", result);
    }

    /// Checks that no script has failed, and that the content policy has blocked nothing.
    pub(crate) fn has_no_errors(&self) {
        let entries = self
            .call("/se/log", &json!({"type": "browser"}))
            .expect("the browser has a log");
        assert!(
            entries
                .as_array()
                .expect("a list")
                .iter()
                .all(|entry| entry["source"] == "network"),
            "{entries}"
        );
    }
}

impl Drop for Browser<'_> {
    #[expect(
        clippy::print_stderr,
        reason = "the test runner shows it after a failure"
    )]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the page shows: {:.3000}", self.text("body"));
        }
        stop(self.machine, &mut self.driver, "chrom");
    }
}

//! Finds the commit that `orc version` shows, and links debug builds so that they start quickly.

use std::path::Path;
use std::process::Command;

/// `git archive` replaces this text with the commit, see `.gitattributes`.
const ARCHIVED: &str = "$Format:%H$";

fn main() {
    // The log of HEAD changes with each commit and checkout.
    let log = git(&["--git-path", "logs/HEAD"]).filter(|path| Path::new(path).exists());
    println!(
        "cargo::rerun-if-changed={}",
        log.as_deref().unwrap_or("build.rs")
    );
    let commit = match ARCHIVED.starts_with('$') {
        true => git(&["HEAD"]).unwrap_or_default(),
        false => ARCHIVED.to_owned(),
    };
    println!("cargo::rustc-env=ORC_COMMIT={commit:.10}");

    // Relocating the pointers of a debug build takes milliseconds at each start, and the tests start it all the time.
    let has = |variable, word| std::env::var(variable).is_ok_and(|value| value.contains(word));
    if has("PROFILE", "debug")
        && has("CARGO_CFG_TARGET_ENV", "gnu")
        && has("CARGO_CFG_TARGET_FEATURE", "crt-static")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
        println!("cargo::rustc-link-arg-bins=-static");
    }
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("rev-parse")
        .args(args)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

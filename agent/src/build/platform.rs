//! Decides for which processors this host can build.

use dockerfile::{Diagnostic, Location, Platform};
use images::ARCHITECTURE;

/// Processors by their names in QEMU.
const EMULATED: [&str; 7] = [
    "x86_64", "i386", "aarch64", "arm", "ppc64le", "riscv64", "s390x",
];

/// Returns the platform of a build.
pub(super) fn target(requested: &[String]) -> Result<Platform, Diagnostic> {
    let platform = match requested {
        [] => Ok(Platform::parse(ARCHITECTURE)),
        [text] => runnable(text, Location::default()),
        _ => Err(
            Diagnostic::error(Location::default(), "an image can have only one platform").hint(
                format!("keep `linux/{ARCHITECTURE}`, and remove the others"),
            ),
        ),
    };
    platform.map_err(|problem| problem.option("platforms"))
}

/// Reads a platform, and checks that this host can run its programs.
pub(super) fn runnable(text: &str, location: Location) -> Result<Platform, Diagnostic> {
    let platform = Platform::parse(text);
    if platform.os == "linux" && available().any(|name| name == platform.architecture) {
        return Ok(platform);
    }
    let names: Vec<String> = available().map(|name| format!("`linux/{name}`")).collect();
    let message = format!(
        "cannot build for `{platform}`: this host runs {}",
        names.join(", ")
    );
    Err(Diagnostic::error(location, message)
        .hint("install the package `qemu-user-static`, which emulates other processors"))
}

fn available() -> impl Iterator<Item = &'static str> {
    let names = EMULATED.map(|qemu| (units::architecture(qemu), qemu));
    let others = names.into_iter().filter(|(name, qemu)| {
        *name != ARCHITECTURE && ((ARCHITECTURE, *name) == ("amd64", "386") || is_emulated(qemu))
    });
    [ARCHITECTURE]
        .into_iter()
        .chain(others.map(|(name, _)| name))
}

fn is_emulated(processor: &str) -> bool {
    let entry = std::fs::read_to_string(format!("/proc/sys/fs/binfmt_misc/qemu-{processor}"));
    entry.is_ok_and(|entry| entry.starts_with("enabled"))
}

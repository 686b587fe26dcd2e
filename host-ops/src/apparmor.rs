//! Finds out whether the host can confine containers with AppArmor.

use std::path::Path;

/// Returns whether the kernel enforces profiles.
pub fn is_enabled() -> bool {
    std::fs::read("/sys/module/apparmor/parameters/enabled")
        .is_ok_and(|text| text.starts_with(b"Y"))
}

/// Returns the program that loads profiles, if the host has it and the kernel enforces them.
pub fn parser() -> Option<&'static Path> {
    let paths = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser"].map(Path::new);
    is_enabled().then(|| paths.into_iter().find(|path| path.exists()))?
}

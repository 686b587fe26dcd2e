//! Sizes, durations, and the names of processors and capabilities, as Docker writes them. This crate is pure.

mod capability;
mod scalar;

pub use capability::CAPABILITIES;
pub use scalar::*;

/// The processor that this program was built for, by its name in images.
pub const ARCHITECTURE: &str = architecture(std::env::consts::ARCH);

/// Returns the name that images use for a processor, given its name in Linux, QEMU or Rust.
pub const fn architecture(name: &str) -> &str {
    match name.as_bytes() {
        b"x86_64" | b"x86-64" => "amd64",
        b"aarch64" => "arm64",
        b"x86" | b"i386" => "386",
        b"powerpc64" => "ppc64le",
        b"loongarch64" => "loong64",
        _ => name,
    }
}

//! The names of processors, and the emulators that run the programs of other ones.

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

/// Returns the processor of a platform in its shortest form: `arm64` for `linux/aarch64/v8`, and `arm/v6` for `linux/arm/v6`.
/// It is empty if the platform names only an operating system.
#[must_use]
pub fn processor(platform: &str) -> String {
    let platform = platform.to_ascii_lowercase();
    let is_system = |part: &&str| matches!(*part, "linux" | "windows" | "darwin" | "freebsd");
    let mut parts = platform.split('/').skip_while(is_system);
    let name = architecture(parts.next().unwrap_or_default());
    match (name, parts.next().unwrap_or_default()) {
        (_, "") | ("amd64", "v1") | ("arm64", "v8") | ("arm", "v7") => name.to_owned(),
        (_, variant) => format!("{name}/{variant}"),
    }
}

/// Returns the name of an image for a platform, such as `redis:7#arm64`. An id names one image, and stays as it is.
#[must_use]
pub fn variant(image: &str, platform: Option<&str>) -> String {
    match processor(platform.unwrap_or_default()) {
        own if own.is_empty() || image.starts_with("sha256:") => image.to_owned(),
        own => format!("{image}#{own}"),
    }
}

/// Returns the path of the kernel's entry for the emulator that a host needs for a processor, if it needs one.
#[must_use]
pub fn emulator(processor: &str, host: &str) -> Option<String> {
    let name = match (processor.split('/').next()?, host.split('/').next()?) {
        ("", _) | ("386", "amd64") | ("arm", "arm64") => return None,
        (name, _) if name == host => return None,
        ("amd64", _) => "x86_64",
        ("arm64", _) => "aarch64",
        ("386", _) => "i386",
        ("loong64", _) => "loongarch64",
        ("mips64le", _) => "mips64el",
        (name, _) => name,
    };
    Some(format!("/proc/sys/fs/binfmt_misc/qemu-{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_platform_has_a_processor_which_may_need_an_emulator() {
        for (platform, expect, on_amd64) in [
            ("linux", "", ""),
            ("Linux/x86_64", "amd64", ""),
            ("linux/amd64/v3", "amd64/v3", ""),
            ("i386", "386", ""),
            ("linux/aarch64/v8", "arm64", "aarch64"),
            ("arm/v7", "arm", "arm"),
            ("linux/arm/v6", "arm/v6", "arm"),
            ("linux/riscv64", "riscv64", "riscv64"),
        ] {
            assert_eq!(processor(platform), expect);
            let entry = emulator(expect, "amd64").unwrap_or_default();
            assert_eq!(entry.rsplit('-').next(), Some(on_amd64), "{platform}");
        }
    }
}

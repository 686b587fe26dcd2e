//! Formats sizes.

const BINARY: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const DECIMAL: [&str; 6] = ["B", "kB", "MB", "GB", "TB", "PB"];

/// The notations of a size. All of them round down.
#[derive(Clone, Copy, Debug)]
pub enum SizeStyle {
    /// `5.0 MiB`, for messages and tables.
    Plain,
    /// `5 MiB` or `5.12 MiB`, with at most this many digits unless the whole number has more.
    Digits(usize),
    /// `5.125MiB`, as Docker prints memory.
    DockerMemory,
    /// `5.37MB`, as Docker prints traffic and images.
    Docker,
}

impl SizeStyle {
    /// Formats a size in the largest unit that fits.
    #[must_use]
    pub fn format(self, bytes: u64) -> String {
        let (base, units, space) = match self {
            Self::Plain | Self::Digits(_) => (1024_u64, BINARY, " "),
            Self::DockerMemory => (1024, BINARY, ""),
            Self::Docker => (1000, DECIMAL, ""),
        };
        let exponent = bytes.max(1).ilog(base).min(5);
        let scale = base.pow(exponent);
        let whole = (bytes / scale).to_string();
        let places = match self {
            Self::Plain => usize::from(exponent > 0),
            Self::Digits(digits) => digits.saturating_sub(whole.len()),
            Self::DockerMemory => 4_usize.saturating_sub(whole.len()),
            Self::Docker => 3_usize.saturating_sub(whole.len()),
        };
        let fraction = u128::from(bytes % scale) * 10_u128.pow(places as u32) / u128::from(scale);
        let fraction = format!(".{fraction:0places$}");
        let fraction = match self {
            Self::Plain if places > 0 => &fraction,
            _ => fraction.trim_end_matches(['0', '.']),
        };
        format!("{whole}{fraction}{space}{}", units[exponent as usize])
    }
}

/// Formats a size: `5.1 MiB`.
#[must_use]
pub fn size_text(size: u64) -> String {
    SizeStyle::Plain.format(size)
}

#[cfg(test)]
mod tests {
    use super::SizeStyle::{Digits, Docker, DockerMemory, Plain};

    #[test]
    fn each_style_has_its_units_and_digits() {
        for (style, bytes, expected) in [
            (Plain, 0, "0 B"),
            (Plain, 3 << 30, "3.0 GiB"),
            (Plain, 1_945, "1.8 KiB"),
            (Plain, u64::MAX, "16383.9 PiB"),
            (Digits(3), 100 << 20, "100 MiB"),
            (Digits(4), 1_030 << 20, "1.005 GiB"),
            (DockerMemory, 0, "0B"),
            (DockerMemory, 3_645_440, "3.476MiB"),
            (DockerMemory, 16 << 30, "16GiB"),
            (Docker, 999, "999B"),
            (Docker, 1_050, "1.05kB"),
            (Docker, 12_345_678, "12.3MB"),
        ] {
            assert_eq!(style.format(bytes), expected);
        }
    }
}

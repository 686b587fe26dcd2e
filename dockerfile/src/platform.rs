//! The platforms of hosts and images.

/// An operating system and a processor, as in `linux/arm/v7`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Platform {
    /// `linux`.
    pub os: String,
    /// `amd64`, `arm64`, `arm`, ...
    pub architecture: String,
    /// `v7`; often empty.
    pub variant: String,
}

impl Platform {
    /// Reads `linux/arm/v7`, `linux/arm64` or `arm64`.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        let (os, rest) = text.split_once('/').unwrap_or(("linux", &text));
        let (architecture, variant) = rest.split_once('/').unwrap_or((rest, ""));

        Self {
            os: os.to_owned(),
            architecture: units::architecture(architecture).to_owned(),
            variant: variant.to_owned(),
        }
    }
}

impl Default for Platform {
    fn default() -> Self {
        Self {
            os: "linux".to_owned(),
            architecture: "amd64".to_owned(),
            variant: String::new(),
        }
    }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        if self.variant.is_empty() {
            Ok(())
        } else {
            write!(f, "/{}", self.variant)
        }
    }
}

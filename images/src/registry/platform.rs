//! Chooses the image in an index for a processor.

use serde::Deserialize;
use serde_json::{Map, Value};

pub use units::ARCHITECTURE;

/// The platform of an entry in an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Platform {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    variant: Option<String>,
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant
            .as_ref()
            .map_or(Ok(()), |variant| write!(f, "/{variant}"))
    }
}

impl Platform {
    /// Returns its processor, if it is one of Linux. Attestations have the platform `unknown/unknown`.
    pub(super) fn processor(&self) -> Option<String> {
        (self.os == "linux").then(|| units::processor(&self.to_string()))
    }
}

/// Returns the position of the entry for a processor, or else for an older one of its kind, or else of the first entry
/// without a platform.
pub(super) fn choose(platforms: &[Option<Platform>], processor: &str) -> Option<usize> {
    let older = match processor.split_once('/') {
        None if processor == "arm" => "arm/v6",
        Some(("arm", _)) | None => processor,
        Some((kind, _)) => kind,
    };
    let position = |wanted: &str| {
        let mut found = platforms.iter().map(|own| own.as_ref()?.processor());
        found.position(|own| own.as_deref() == Some(wanted))
    };
    let unspecific = || platforms.iter().position(Option::is_none);
    position(processor).or(position(older)).or_else(unspecific)
}

/// Returns the fields that name a processor in a configuration or an index.
pub(crate) fn fields(processor: &str) -> Map<String, Value> {
    let full = if processor == "arm" {
        "arm/v7"
    } else {
        processor
    };
    let pairs = ["architecture", "variant"].into_iter().zip(full.split('/'));
    pairs
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

/// Lists the platforms for the error that none matches.
pub(super) fn names(platforms: &[Option<Platform>]) -> String {
    let mut names: Vec<String> = platforms
        .iter()
        .flatten()
        .map(Platform::to_string)
        .collect();
    names.retain(|name| name != "unknown/unknown");
    names.sort();
    names.dedup();
    names.truncate(20);
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attestations_and_other_platforms_are_skipped() {
        let check = |list: &[&str], architecture: &str, expect: Option<usize>| {
            let platform = |text: &&str| {
                let mut parts = text.split('/').map(str::to_owned);
                let os = parts.next().filter(|os| !os.is_empty())?;
                Some(Platform {
                    os,
                    architecture: parts.next().unwrap_or_default(),
                    variant: parts.next(),
                })
            };
            let platforms: Vec<_> = list.iter().map(platform).collect();
            assert_eq!(choose(&platforms, architecture), expect, "{list:?}");
        };
        check(
            &["unknown/unknown", "linux/arm64/v8", "linux/amd64"],
            "amd64",
            Some(2),
        );
        check(
            &["unknown/unknown", "linux/arm64/v8", "linux/amd64"],
            "arm64",
            Some(1),
        );
        check(&["linux/amd64/v3", "linux/amd64"], "amd64", Some(1));
        check(&["linux/amd64", "linux/amd64/v3"], "amd64/v3", Some(1));
        check(&["linux/amd64/v2", "linux/amd64"], "amd64/v3", Some(1));
        check(&["linux/arm/v6", "linux/arm/v7"], "arm", Some(1));
        check(&["linux/arm/v5", "linux/arm/v6"], "arm", Some(1));
        check(&["linux/arm/v7"], "arm/v6", None);
        check(&["windows/amd64"], "amd64", None);
        check(&["unknown/unknown"], "amd64", None);
        check(&[""], "amd64", Some(0));
        check(&["", "linux/amd64"], "amd64", Some(1));
        check(&[], "amd64", None);
    }
}

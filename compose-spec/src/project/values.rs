//! Values with their own text format: durations, sizes, file modes and resource limits.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// A duration in nanoseconds, printed as in Go: `1m30s`. It may be negative, because Compose accepts that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Duration(i64);

impl Duration {
    /// Creates a duration from nanoseconds.
    #[must_use]
    pub const fn from_nanos(nanos: i64) -> Self {
        Self(nanos)
    }

    /// Creates a duration from seconds.
    #[must_use]
    pub const fn from_secs(seconds: i64) -> Self {
        Self(seconds.saturating_mul(1_000_000_000))
    }

    /// Returns the nanoseconds.
    #[must_use]
    pub const fn as_nanos(self) -> i64 {
        self.0
    }

    /// Converts to the type of the standard library. Negative durations become zero.
    #[must_use]
    pub fn to_std(self) -> std::time::Duration {
        std::time::Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&units::format_duration(self.0))
    }
}

impl Serialize for Duration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Duration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(deserializer)?;
        units::parse_duration(&text)
            .map(Self)
            .map_err(D::Error::custom)
    }
}

/// A size in bytes, written as a decimal string. -1 means no limit where that makes sense.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bytes(pub i64);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(deserializer)?;
        // Printed sizes are exact numbers, and can be negative for "no limit".
        match text.parse() {
            Ok(exact) => Ok(Self(exact)),
            Err(_) => units::parse_bytes(&text)
                .map(Self)
                .map_err(D::Error::custom),
        }
    }
}

/// Permission bits of a file, written as an octal string: `"0440"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileMode(pub u32);

impl Serialize for FileMode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("0{:o}", self.0))
    }
}

impl<'de> Deserialize<'de> for FileMode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Cow::<str>::deserialize(deserializer)?;
        u32::from_str_radix(&text, 8)
            .map(Self)
            .map_err(D::Error::custom)
    }
}

/// A resource limit of processes: one number for both limits, or two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Ulimit {
    /// The same soft and hard limit; -1 means no limit.
    Both(i64),
    /// Separate limits.
    Split {
        /// Soft limit, which processes may raise up to the hard limit.
        #[serde(default, skip_serializing_if = "super::is_default")]
        soft: i64,
        /// Hard limit, which only root may raise.
        #[serde(default, skip_serializing_if = "super::is_default")]
        hard: i64,
    },
}

impl Ulimit {
    /// Returns the soft limit.
    #[must_use]
    pub const fn soft(self) -> i64 {
        match self {
            Self::Both(limit) => limit,
            Self::Split { soft, .. } => soft,
        }
    }

    /// Returns the hard limit.
    #[must_use]
    pub const fn hard(self) -> i64 {
        match self {
            Self::Both(limit) => limit,
            Self::Split { hard, .. } => hard,
        }
    }
}

/// Describes a type that is written as text in the JSON schema.
macro_rules! text_schema {
    ($type:ident, $pattern:literal, $description:literal) => {
        impl JsonSchema for $type {
            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "pattern": $pattern, "description": $description })
            }
        }
    };
}

text_schema!(
    Duration,
    r"^-?([0-9.]+(ns|us|µs|ms|s|m|h|d|w))+$|^0$",
    "A duration, such as 1m30s."
);
text_schema!(Bytes, r"^-?[0-9]+$", "A number of bytes.");
text_schema!(FileMode, r"^0[0-7]*$", "Permission bits in octal.");

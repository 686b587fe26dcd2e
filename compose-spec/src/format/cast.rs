//! Converts text to booleans and numbers. This happens after interpolation, because variables always contain text.

/// The type of an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cast {
    /// A boolean.
    Bool,
    /// A whole number.
    Int,
    /// A number.
    Float,
}

impl Cast {
    /// Returns the name of the type, for messages.
    pub(crate) fn expected(self) -> &'static str {
        match self {
            Self::Bool => "`true` or `false`",
            Self::Int => "a whole number",
            Self::Float => "a number",
        }
    }
}

/// Parses a boolean, including the words of YAML 1.1.
pub(crate) fn to_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "y" | "yes" | "on" => Some(true),
        "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// Parses a whole decimal number.
pub(crate) fn to_int(text: &str) -> Option<i64> {
    text.parse().ok()
}

/// Parses a number. Returns `None` if it is out of range.
pub(crate) fn to_float(text: &str) -> Option<f64> {
    units::parse_float(text).filter(|value| value.is_finite())
}

//! Bytes as hexadecimal digits. Fields use it with `#[serde(with = "api::hex")]`.

pub use cluster::sha256;
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Deserializer, Serializer};

/// Returns bytes as lower-case hexadecimal digits.
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    HEXLOWER_PERMISSIVE.encode(bytes)
}

/// Returns bytes in the standard Base64 encoding, with padding.
#[must_use]
pub fn base64(bytes: &[u8]) -> String {
    data_encoding::BASE64.encode(bytes)
}

/// Decodes the Base64 encoding for URLs. The standard alphabet and padding are accepted, too.
#[must_use]
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text
        .trim_end_matches('=')
        .replace('+', "-")
        .replace('/', "_");
    data_encoding::BASE64URL_NOPAD.decode(text.as_bytes()).ok()
}

/// Returns the bytes of a text of hexadecimal digits, or `None` if it is something else.
#[must_use]
pub fn decode(text: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
}

/// Serializes bytes as a text.
///
/// # Errors
/// The serializer fails.
pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&encode(bytes))
}

/// Deserializes bytes from a text.
///
/// # Errors
/// The value is not a text of hexadecimal digits.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(deserializer)?;
    decode(&text).ok_or_else(|| serde::de::Error::custom("expected hexadecimal digits"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pairs_of_digits_are_decoded() {
        assert_eq!(encode(&[0, 0x7c, 0xff]), "007cff");
        let cases = [
            ("007cFF", Some(vec![0, 0x7c, 0xff])),
            ("", Some(vec![])),
            ("7c1", None),
            ("7g", None),
            ("+1", None),
        ];
        for (text, expect) in cases {
            assert_eq!(decode(text), expect, "{text}");
        }
    }
}

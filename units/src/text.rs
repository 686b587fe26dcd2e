//! Turns the bytes of a user's file into text.

use std::fmt;

/// A file has bytes that are not valid in its encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidText {
    line: usize,
    encoding: &'static str,
}

impl fmt::Display for InvalidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} is not valid {}", self.line, self.encoding)
    }
}

impl std::error::Error for InvalidText {}

/// Decodes UTF-8, or the encoding that a byte order mark names. The text does not contain that mark.
///
/// # Errors
/// Some bytes are not valid in the encoding.
pub fn decode_text(bytes: &[u8]) -> Result<String, InvalidText> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors {
        let valid = text
            .chars()
            .take_while(|c| *c != char::REPLACEMENT_CHARACTER);
        let line = valid.filter(|c| *c == '\n').count() + 1;
        let encoding = encoding.name();
        return Err(InvalidText { line, encoding });
    }
    Ok(text.into_owned())
}

/// Like [`decode_text`], but replaces invalid bytes. Docker accepts them in Dockerfiles and ignore files, where they
/// are usually in a comment.
#[must_use]
pub fn decode_text_lossy(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

/// Quotes a text for a command that a user may paste into a shell, unless it has no special characters.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "/._-:@".contains(character);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_words_with_special_characters_are_quoted() {
        for (text, expected) in [
            ("/srv/shop_1.db", "/srv/shop_1.db"),
            ("", "''"),
            ("$(id)", "'$(id)'"),
            ("it's", r"'it'\''s'"),
        ] {
            assert_eq!(shell_word(text), expected);
        }
    }

    #[test]
    fn each_encoding_with_a_byte_order_mark_gives_the_same_text() {
        for text in ["", "a: 1\r\n", "é\u{fffd}\n🦀"] {
            let marked = format!("\u{feff}{text}");
            let wide = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
            let files: [Vec<u8>; 4] = [
                text.into(),
                marked.clone().into(),
                wide(u16::to_le_bytes),
                wide(u16::to_be_bytes),
            ];
            for bytes in files {
                assert_eq!(decode_text(&bytes).as_deref(), Ok(text), "{bytes:?}");
                assert_eq!(decode_text_lossy(&bytes), text);
            }
        }
    }

    #[test]
    fn a_comment_in_another_encoding_leaves_the_other_lines_intact() {
        let text = decode_text_lossy(b"# caf\xe9\nFROM scratch\n");
        assert_eq!(text.lines().nth(1), Some("FROM scratch"));
    }

    #[test]
    fn invalid_bytes_are_refused_with_their_line() {
        for (bytes, expect) in [
            (&b"a\ncaf\xe9\n"[..], "line 2 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2 is not valid UTF-16LE"),
            (b"\xfe\xff\xd8\0\0a", "line 1 is not valid UTF-16BE"),
        ] {
            assert_eq!(decode_text(bytes).unwrap_err().to_string(), expect);
        }
    }
}

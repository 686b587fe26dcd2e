//! The escape sequences in double-quoted values of environment files.

/// Replaces the escapes of double quotes. `\$` becomes `$$`, which interpolation makes a literal `$`.
pub(super) fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let tail = &rest[at + 1..];
        let (replacement, length) = escape(tail);
        match replacement {
            Some(text) => out.push_str(&text),
            None => out.push_str(&rest[at..=at]),
        }
        rest = &tail[length..];
    }
    out.push_str(rest);
    out
}

/// Returns the text for the escape after a backslash, and the length of the escape in bytes.
fn escape(tail: &str) -> (Option<String>, usize) {
    let plain = |text: &str| (Some(text.to_owned()), 1);
    match tail.bytes().next() {
        Some(b'n') => plain("\n"),
        Some(b't') => plain("\t"),
        Some(b'r') => plain("\r"),
        Some(b'a') => plain("\u{7}"),
        Some(b'b') => plain("\u{8}"),
        Some(b'f') => plain("\u{c}"),
        Some(b'v') => plain("\u{b}"),
        Some(b'"') => plain("\""),
        Some(b'\\') => plain("\\"),
        Some(b'$') => plain("$$"),
        Some(b'0') => {
            let digits = tail[1..]
                .bytes()
                .take(3)
                .take_while(u8::is_ascii_digit)
                .count();
            let code = &tail[1..=digits];
            match u8::from_str_radix(code, 8).ok().filter(|_| digits == 3) {
                Some(code) => (Some(char::from(code).to_string()), 1 + digits),
                // An invalid code loses its zero, as in docker compose.
                None => (Some(format!("\\{code}")), 1 + digits),
            }
        }
        _ => (None, 0),
    }
}

//! Splits the arguments of an instruction: flags, lists, JSON arrays and `NAME=VALUE` pairs.

use crate::heredoc::words_with_offsets;

/// Splits `--name=value` flags from the rest, each as written and without its quotes. `--` ends the flags.
pub(crate) fn split_flags(mut text: &str, escape: char) -> (Vec<(&str, String)>, &str) {
    let mut flags = Vec::new();
    loop {
        text = text.trim_start();
        if !text.starts_with("--") {
            return (flags, text);
        }
        let (end, unquoted) = first_flag(text, escape);
        let (word, rest) = text.split_at(end);
        if unquoted == "--" {
            return (flags, rest.trim_start());
        }
        flags.push((word, unquoted));
        text = rest;
    }
}

/// Returns where the first flag ends, and its text without quotes. Unlike in other words, the escape character also
/// works in single quotes.
fn first_flag(text: &str, escape: char) -> (usize, String) {
    let (mut unquoted, mut quote) = (String::new(), None);
    let mut characters = text.char_indices();
    while let Some((offset, character)) = characters.next() {
        if character == escape {
            unquoted.extend(characters.next().map(|(_, escaped)| escaped));
        } else if quote == Some(character) {
            quote = None;
        } else if quote.is_none() && matches!(character, '"' | '\'') {
            quote = Some(character);
        } else if quote.is_none() && character.is_whitespace() {
            return (offset, unquoted);
        } else {
            unquoted.push(character);
        }
    }
    (text.len(), unquoted)
}

/// Reads a JSON array of strings; `None` if the text is anything else.
pub(crate) fn json_array(text: &str) -> Option<Vec<String>> {
    let text = text.trim();
    if !text.starts_with('[') {
        return None;
    }
    serde_json::from_str(text).ok()
}

/// Words that are separated by spaces, quotes included.
pub(crate) fn list(text: &str, escape: char) -> Vec<&str> {
    words_with_offsets(text, escape)
        .map(|(_, word)| word)
        .collect()
}

/// A name and its value, both as written.
pub(crate) type Pair<'a> = (&'a str, &'a str);

/// Reads `a=1 b="x y"`, or the old form `a some text` that sets one name. The error is the word without `=`.
pub(crate) fn pairs(text: &str, escape: char) -> Result<(Vec<Pair<'_>>, bool), &str> {
    let words = list(text, escape);
    let Some(first) = words.first() else {
        return Ok((Vec::new(), false));
    };
    if !first.contains('=') {
        let (name, value) = text.trim().split_once(char::is_whitespace).ok_or(*first)?;
        return Ok((vec![(name, value.trim())], true));
    }
    let pairs = words
        .into_iter()
        .map(|word| word.split_once('=').ok_or(word));
    pairs.collect::<Result<_, _>>().map(|pairs| (pairs, false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_come_first() {
        let flags = vec![("--a='1'", "--a=1".to_owned()), ("--b", "--b".to_owned())];
        assert_eq!(split_flags("--a='1' --b  c --d", '\\'), (flags, "c --d"));
        assert_eq!(split_flags("-- --a b", '\\'), (vec![], "--a b"));
        assert_eq!(split_flags("", '\\'), (vec![], ""));
    }

    #[test]
    fn only_arrays_of_strings_are_json() {
        assert_eq!(
            json_array(r#" ["a\tb", "\u00e4"] "#).unwrap(),
            ["a\tb", "ä"]
        );
        for text in ["a b", r#"["a""#, "[1]", "['a']", "[ -f x ]"] {
            assert_eq!(json_array(text), None, "{text}");
        }
    }

    #[test]
    fn pairs_have_two_forms() {
        let check =
            |text, expect: &[(&str, &str)]| assert_eq!(pairs(text, '\\').unwrap().0, expect);
        check(
            "a=1 b=\"x y\" c=d\\ e f='g h'",
            &[("a", "1"), ("b", "\"x y\""), ("c", "d\\ e"), ("f", "'g h'")],
        );
        check("K  some  \"words\" $P", &[("K", "some  \"words\" $P")]);
        assert_eq!(pairs("a=1 b", '\\'), Err("b"));
        assert_eq!(pairs("a", '\\'), Err("a"));
    }
}

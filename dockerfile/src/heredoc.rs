//! Heredocs: files in the Dockerfile itself.

/// A `<<NAME` in an instruction, with its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Heredoc {
    /// The word that ends it, without quotes.
    pub name: String,
    /// Variables in the content are expanded: the name was not quoted.
    pub expand: bool,
    /// `<<-` removes the tabs at the beginning of each line.
    pub strip_tabs: bool,
    /// All lines, each with its line break.
    pub content: String,
    /// The place of the `<<NAME` in the instruction.
    pub(crate) offset: usize,
    pub(crate) length: usize,
}

impl Heredoc {
    /// Whether a line of the file ends the content.
    pub(crate) fn is_end(&self, line: &str) -> bool {
        self.without_tabs(line) == self.name
    }

    /// Adds a line to the content.
    pub(crate) fn push(&mut self, line: &str) {
        let line = self.without_tabs(line).to_owned();
        self.content.push_str(&line);
        self.content.push('\n');
    }

    fn without_tabs<'a>(&self, line: &'a str) -> &'a str {
        if self.strip_tabs {
            line.trim_start_matches('\t')
        } else {
            line
        }
    }
}

/// Finds the heredocs that an instruction starts. Only `RUN`, `COPY` and `ADD` can have them.
pub(crate) fn starts(line: &str, escape: char) -> Vec<Heredoc> {
    let mut rest = line;
    if let Some((name, triggered)) = line.split_once(char::is_whitespace)
        && name.eq_ignore_ascii_case("ONBUILD")
    {
        rest = triggered.trim_start();
    }
    let name = rest.split_whitespace().next().unwrap_or_default();
    if !["RUN", "COPY", "ADD"]
        .iter()
        .any(|known| name.eq_ignore_ascii_case(known))
    {
        return Vec::new();
    }
    let (mut words, mut found) = (words_with_offsets(line, escape), Vec::new());
    while let Some((offset, mut word)) = words.next() {
        if name.eq_ignore_ascii_case("RUN")
            && (word.ends_with("<<") || word.ends_with("<<-"))
            && !is_in_arithmetic(&line[..offset])
            && let Some((next, name)) = words.next()
        {
            word = &line[offset..next + name.len()];
        }
        found.extend(start(word, offset));
    }
    found
}

/// Whether a command ends inside `(( ))`, where `<<` is a shift.
fn is_in_arithmetic(command: &str) -> bool {
    command
        .rsplit_once("((")
        .is_some_and(|(_, rest)| rest.matches(')').count() < rest.matches('(').count() + 2)
}

/// Reads `<<EOF`, `<< EOF`, `<<-EOF`, `<<"EOF"` or `3<<EOF`.
fn start(word: &str, offset: usize) -> Option<Heredoc> {
    let (descriptor, rest) = word.split_once("<<")?;
    if !descriptor.bytes().all(|byte| byte.is_ascii_digit()) || rest.contains('<') {
        return None;
    }
    let (strip_tabs, rest) = rest
        .strip_prefix('-')
        .map_or((false, rest), |rest| (true, rest));
    let rest = rest.trim_start();
    let name: String = rest
        .chars()
        .filter(|character| !matches!(character, '"' | '\'' | '\\'))
        .collect();
    (!name.is_empty()).then(|| Heredoc {
        expand: name == rest,
        name,
        strip_tabs,
        content: String::new(),
        offset,
        length: word.len(),
    })
}

/// The words of a line with their offsets. Spaces in quotes or in `${...}` do not separate words.
pub(crate) fn words_with_offsets(line: &str, escape: char) -> impl Iterator<Item = (usize, &str)> {
    let mut words = Vec::new();
    let (mut start, mut quote, mut escaped, mut braces) = (None, None, false, 0_usize);
    for (offset, character) in line.char_indices() {
        if escaped {
            escaped = false;
        } else if character == escape && quote != Some('\'') {
            escaped = true;
        } else if quote == Some(character) {
            quote = None;
        } else if quote.is_none() && matches!(character, '"' | '\'') {
            quote = Some(character);
        } else if character == '{' && line[..offset].ends_with('$') {
            braces += 1;
        } else if character == '}' {
            braces = braces.saturating_sub(1);
        } else if quote.is_none() && braces == 0 && character.is_whitespace() {
            words.extend(start.take().map(|start| (start, &line[start..offset])));
            continue;
        }
        start.get_or_insert(offset);
    }
    words.extend(start.map(|start| (start, &line[start..])));
    words.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heredocs_start_in_some_instructions() {
        let check = |line: &str, expect: &[(&str, bool, bool)]| {
            let found = starts(line, '\\');
            let found: Vec<_> = found
                .iter()
                .map(|h| (h.name.as_str(), h.expand, h.strip_tabs))
                .collect();
            assert_eq!(found, expect, "{line}");
        };
        check("RUN <<EOF", &[("EOF", true, false)]);
        check(
            "run cat <<A >x <<-'B'",
            &[("A", true, false), ("B", false, true)],
        );
        check(
            "COPY <<\"a b\" 3<<c /x/",
            &[("a b", false, false), ("c", true, false)],
        );
        check("ONBUILD RUN <<EOF", &[("EOF", true, false)]);
        check("RUN cat <<<text", &[]);
        check("RUN echo \"<<EOF\" $((1<<2))", &[]);
        check("CMD <<EOF", &[]);
    }
}

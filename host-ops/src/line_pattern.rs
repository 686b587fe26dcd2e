//! The regular expression of a log search. It sees a line as a terminal shows it, without escape codes.

use std::sync::Arc;

use regex_automata::util::prefilter::Prefilter;
use regex_automata::util::syntax;
use regex_automata::{MatchKind, meta};
use regex_syntax::hir::literal::{ExtractKind, Extractor};

/// Maximum size of the pattern of a search, as text and compiled.
const PATTERN_BYTES: usize = 1 << 10;
const PATTERN_MEMORY_BYTES: usize = 4 << 20;
/// The byte that begins an escape code.
pub const ESCAPE: u8 = 0x1b;

/// A compiled pattern.
#[derive(Clone, Debug)]
pub struct LinePattern {
    /// Shared, because each copy of a regular expression has caches of its own.
    regex: Arc<meta::Regex>,
    /// Finds texts of which each match contains one, if the pattern has such texts.
    pub literals: Option<Prefilter>,
}

impl LinePattern {
    /// Compiles a regular expression. An empty one finds all lines.
    ///
    /// # Errors
    /// Returns why the pattern is invalid.
    pub fn new(pattern: &str) -> Result<Self, String> {
        if pattern.len() > PATTERN_BYTES {
            return Err(format!("it is longer than {PATTERN_BYTES} bytes"));
        }
        let at = |span: &regex_syntax::ast::Span| format!("at character {}", span.start.column);
        let tree = syntax::parse_with(pattern, &syntax::Config::new().utf8(false));
        let tree = tree.map_err(|error| match error {
            regex_syntax::Error::Parse(own) => format!("{} {}", own.kind(), at(own.span())),
            regex_syntax::Error::Translate(own) => format!("{} {}", own.kind(), at(own.span())),
            other => other.to_string(),
        })?;
        let config = meta::Config::new()
            .utf8_empty(false)
            .nfa_size_limit(Some(PATTERN_MEMORY_BYTES));
        let regex = meta::Builder::new().configure(config).build_from_hir(&tree);
        let suffixes = || {
            let mut texts = Extractor::new().kind(ExtractKind::Suffix).extract(&tree);
            texts.optimize_for_suffix_by_preference();
            Prefilter::new(MatchKind::LeftmostFirst, texts.literals()?)
        };
        let limit = PATTERN_MEMORY_BYTES >> 20;
        let too_large = |_| format!("it repeats too much for the memory limit of {limit} MiB");
        Ok(Self {
            regex: regex.map_err(too_large)?.into(),
            literals: Prefilter::from_hir_prefix(MatchKind::LeftmostFirst, &tree)
                .filter(Prefilter::is_fast)
                .or_else(suffixes),
        })
    }

    /// Returns the bytes of the first match in a text without escape codes.
    #[must_use]
    pub fn find(&self, text: &str) -> Option<std::ops::Range<usize>> {
        self.regex.find(text).map(|found| found.range())
    }

    /// Returns whether a whole line, without its line feed, matches the pattern.
    #[must_use]
    pub fn is_match(&self, line: &[u8]) -> bool {
        let text = line.strip_suffix(b"\r").unwrap_or(line);
        match memchr::memchr(ESCAPE, text) {
            None => self.regex.is_match(text),
            Some(_) => self
                .regex
                .is_match(&anstream::adapter::strip_bytes(text).into_vec()),
        }
    }
}

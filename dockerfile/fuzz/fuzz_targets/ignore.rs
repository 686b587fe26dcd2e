//! A directory that a build skips contains no file of the context. The first line of the input is a path.
#![no_main]

use dockerfile::IgnoreFile;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let (path, patterns) = text.split_once('\n').unwrap_or(("a/b", text));
    let file = IgnoreFile::parse(patterns);
    let is_excluded = file.excluded_by(path).is_some();
    if let Some((parent, _)) = path.rsplit_once('/') {
        let is_skipped = file.excluded_by(parent).is_some() && !file.may_include_below(parent);
        assert!(is_excluded || !is_skipped);
    }
});

//! A directory that a build skips contains no file of the context. The first line of the input is a path.
#![no_main]

use dockerfile::IgnoreFile;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let (path, patterns) = text.split_once('\n').unwrap_or(("a/b", text));
    let file = IgnoreFile::parse(patterns);
    let is_excluded = file.excludes(path);
    if let Some((parent, _)) = path.rsplit_once('/') {
        let is_skipped = file.excludes(parent) && !file.may_include_below(parent);
        assert!(is_excluded || !is_skipped);
    }
});

//! Chooses the commit that `--ref` selects among the refs of a repository.

use std::collections::BTreeMap;

use cluster::compose_spec::nearest;
use semver::{Version, VersionReq};

use super::error::CheckError;
use crate::limits::BRANCH_BYTES;

pub(super) const BRANCHES: &str = "refs/heads/";
pub(super) const SEMVER: &str = "semver:";
pub(super) const TAGS: &str = "refs/tags/";

/// The id of each branch's commit.
pub(crate) type Branches = BTreeMap<String, String>;

/// A commit on the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// The full name of the ref, or the commit's id.
    pub(super) name: String,
    pub(super) commit: String,
}

impl Target {
    /// Returns the name for people: `main`, `v1.2`.
    pub(super) fn short_name(&self) -> &str {
        let name = self.name.strip_prefix(BRANCHES);
        name.or(self.name.strip_prefix(TAGS)).unwrap_or(&self.name)
    }
}

/// Selects a commit from the output of `git ls-remote --symref`. A branch wins over a tag of the same name.
pub(super) fn select(listing: &str, wanted: Option<&str>) -> Result<Target, CheckError> {
    let (mut refs, mut default) = (BTreeMap::new(), "HEAD");
    for (value, name) in listing.lines().filter_map(|line| line.split_once('\t')) {
        if is_commit_id(value) {
            // An annotated tag has a second line with its commit.
            refs.insert(name.trim_end_matches("^{}"), value);
        } else if name == "HEAD" {
            default = value.trim_start_matches("ref: ");
        }
    }
    let find = |name: &str| {
        refs.get(name).map(|commit| Target {
            name: name.to_owned(),
            commit: (*commit).to_owned(),
        })
    };
    let names = |prefix: &'static str| {
        refs.keys()
            .filter_map(move |name| name.strip_prefix(prefix))
    };
    if refs.is_empty() {
        return Err(CheckError::new("the repository has no commits"));
    }
    let Some(wanted) = wanted else {
        let hint = format!(
            "choose one: `--ref {}`",
            names(BRANCHES).next().unwrap_or("NAME")
        );
        return find(default)
            .ok_or(CheckError::new("the repository has no default branch").hint(hint));
    };
    if is_commit_id(wanted) {
        let commit = wanted.to_ascii_lowercase();
        return Ok(Target {
            name: commit.clone(),
            commit,
        });
    }
    if let Some(range) = wanted.strip_prefix(SEMVER) {
        let tag = highest(range, names(TAGS))?.and_then(|tag| find(&format!("{TAGS}{tag}")));
        return tag.ok_or_else(|| CheckError::new(format!("no tag matches `{range}`")));
    }
    let found = [BRANCHES, TAGS, ""]
        .iter()
        .find_map(|prefix| find(&format!("{prefix}{wanted}")));
    found.ok_or_else(|| {
        let missing = |kind: &str| CheckError::new(format!("{kind} `{wanted}` does not exist"));
        match (
            nearest(wanted, names(BRANCHES)),
            nearest(wanted, names(TAGS)),
        ) {
            (Some(near), _) => missing("branch").hint(format!("did you mean `{near}`?")),
            (None, Some(near)) => missing("tag").hint(format!("did you mean `{near}`?")),
            // Previews use the full name of their branch, and have no `--ref`.
            (None, None) if wanted.starts_with(BRANCHES) => missing("branch"),
            (None, None) => missing("branch")
                .hint("`--ref` takes a branch, a tag, a full commit id or `semver:RANGE`"),
        }
    })
}

/// Returns the branches in a listing. The one that the source follows has no commit, because it gets no preview. A listing
/// without that one may come from a repository that is being restored, so it counts as a failure.
pub(super) fn branches(listing: &str, wanted: Option<&str>) -> Option<Branches> {
    let followed = select(listing, wanted).ok()?.name;
    let branch = |(commit, name): (&str, &str)| {
        let short = name.strip_prefix(BRANCHES)?;
        let shown = if name == followed { "" } else { commit };
        let is_invalid = |c: char| c.is_control() || c == char::REPLACEMENT_CHARACTER;
        (is_commit_id(commit) && short.len() <= BRANCH_BYTES && !short.contains(is_invalid))
            .then(|| (short.to_owned(), shown.to_owned()))
    };
    let lines = listing.lines().filter_map(|line| line.split_once('\t'));
    Some(lines.filter_map(branch).collect())
}

fn is_commit_id(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the tag with the highest version in a range.
fn highest<'a>(
    range: &str,
    tags: impl Iterator<Item = &'a str>,
) -> Result<Option<&'a str>, CheckError> {
    let range = VersionReq::parse(range).map_err(|error| {
        CheckError::new(format!("`{range}` is not a range of versions: {error}"))
            .hint("write it like `semver:>=1.2, <2`")
    })?;
    let versions =
        tags.filter_map(|tag| Some((version_of(tag).filter(|own| range.matches(own))?, tag)));
    Ok(versions.max().map(|(_, tag)| tag))
}

/// Returns the version in the name of a tag. It may begin with `v`, and may lack the last number.
pub(super) fn version_of(tag: &str) -> Option<Version> {
    let text = tag.strip_prefix('v').unwrap_or(tag);
    (Version::parse(text).or_else(|_| Version::parse(&format!("{text}.0")))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ref_selects_one_commit() {
        let names = "heads/feature/main heads/main tags/main tags/v1.9.0 tags/v1.10 tags/v1.10^{} tags/1.11.0-rc.1 tags/2.0.0";
        let lines = names
            .split(' ')
            .enumerate()
            .map(|(id, name)| format!("{id:040}\trefs/{name}\n"));
        let listing = "ref: refs/heads/main\tHEAD\n".to_owned() + &lines.collect::<String>();
        let check = |wanted: Option<&str>, expect: &str| {
            let found = match select(&listing, wanted) {
                Ok(target) => format!("{} at {}", target.short_name(), &target.commit[39..]),
                Err(error) => error.to_failure("infra").in_one_line(),
            };
            assert!(found.contains(expect), "{wanted:?}: {found}");
        };
        check(None, "main at 1");
        check(Some("main"), "main at 1");
        check(Some("refs/tags/main"), "main at 2");
        check(Some("v1.10"), "v1.10 at 5");
        check(Some("semver:>=1.2, <2"), "v1.10 at 5");
        check(Some("semver:*"), "2.0.0 at 7");
        check(Some("semver:3"), "no tag matches `3`");
        check(Some("semver:new"), "not a range");
        check(Some(&"A".repeat(40)), " at a");
        check(
            Some("mian"),
            "branch `mian` does not exist (did you mean `main`?)",
        );
        check(Some("v1.9.1"), "tag `v1.9.1` does not exist");
        let hint = |wanted| select(&listing, Some(wanted)).unwrap_err().hint;
        assert!(hint("release").is_some() && hint("refs/heads/preview/gone").is_none());
        assert!(select("", None).unwrap_err().message.contains("no commits"));

        let others = |wanted| {
            let mut found = branches(&listing, wanted)?;
            found.retain(|_, commit| !commit.is_empty());
            Some(Vec::from_iter(found.into_keys()).join(" "))
        };
        assert_eq!(others(None).as_deref(), Some("feature/main"));
        assert_eq!(others(Some("v1.10")).as_deref(), Some("feature/main main"));
        assert_eq!((others(Some("gone")), branches("", None)), (None, None));
    }
}

//! Finds the stacks that match `discover`, and their names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::keys::ManifestKeys;
use super::{NameOf, Repository, StackEntry, has_compose_file};
use crate::diagnostic::report::Report;
use crate::read::discover::normal_name;
use crate::{Code, limits};

impl Repository<'_> {
    /// Returns the directories with a Compose file that match `discover`, by the name of their stack.
    pub(super) fn discover(
        &self,
        keys: &ManifestKeys,
        base: &Path,
        name_of: NameOf<'_>,
        report: &mut Report,
    ) -> BTreeMap<String, PathBuf> {
        let mut stacks = BTreeMap::new();
        let Some(discover) = &keys.discover else {
            return stacks;
        };
        let (pattern, span) = (&discover.text, discover.span);
        let parts: Vec<&str> = pattern.split('/').collect();
        let (fixed, rest) =
            parts.split_at(parts.iter().take_while(|part| !part.contains('*')).count());
        if pattern.contains("**") {
            report.error(
                Code::Value,
                span,
                "`**` is not supported; write `*` for each level",
            );
        }
        let mut found = vec![self.directory(base, &fixed.join("/"), span, report)];
        for part in rest.iter().filter(|part| !part.is_empty()) {
            let matching = found.iter().flat_map(|directory| {
                let names = (self.children)(directory).into_iter();
                names
                    .filter(|name| matches(part, name))
                    .map(|name| directory.join(name))
            });
            found = matching.take(limits::DISCOVERED_PATHS).collect();
            if found.len() == limits::DISCOVERED_PATHS {
                report.error(
                    Code::Limit,
                    span,
                    format!(
                        "`{pattern}` reaches the limit of {} paths",
                        limits::DISCOVERED_PATHS
                    ),
                );
                return stacks;
            }
        }
        for path in found
            .into_iter()
            .filter(|path| has_compose_file(self.files, path))
        {
            let relative = path.strip_prefix(self.root).unwrap_or(&path);
            let (mut name, shown) = (directory_name(&path), relative.display().to_string());
            if keys.stack(&name).is_none() {
                let defaults = Vec::from_iter(keys.defaults());
                name = name_of(
                    &name,
                    &StackEntry::read(relative.to_owned(), &name, &defaults),
                );
            }
            if name.is_empty() {
                report.error(
                    Code::Value,
                    span,
                    format!("cannot name a stack after `{shown}`"),
                );
            } else if stacks.insert(name.clone(), path).is_some() {
                report.error(
                    Code::Consistency,
                    span,
                    format!("`{shown}` is a second stack named `{name}`"),
                );
            }
        }
        stacks
    }
}

/// Returns the name that a directory gives its stack.
pub(super) fn directory_name(path: &Path) -> String {
    normal_name(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// Returns whether a name matches a pattern with `*`. As in a shell, `*` does not match a leading dot.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    units::matches_wildcard(pattern, name) && !(pattern.starts_with('*') && name.starts_with('.'))
}

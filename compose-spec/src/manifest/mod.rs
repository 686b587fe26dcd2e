//! `orc.yaml`, the manifest: it lists the stacks of a repository.

mod discover;
mod keys;
mod previews;
mod shared;
#[cfg(test)]
mod tests;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use keys::json_schema;
pub use previews::PreviewRule;
pub use shared::Shared;

use self::keys::{FailureAction, ManifestKeys, StackKeys};
use self::values::Text;
use crate::diagnostic::report::Report;
use crate::read::discover::NAMES;
use crate::read::paths;
use crate::yaml::node::Node;
use crate::{
    Code, Condition, Dependency, DependencyGraph, Diagnostic, Duration, Files, NAME_HINT, Sources,
    Span, is_project_name, limits, unknown_name_hint, yaml,
};

/// The name of the file.
pub const FILE_NAME: &str = "orc.yaml";
/// The time in which a stack must become healthy, unless it has its own.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

/// The content of `orc.yaml`, with its defaults and discovered stacks filled in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// Whether stacks that are removed from the file are taken down.
    pub prune: bool,
    /// The stacks by name.
    pub stacks: BTreeMap<String, StackEntry>,
}

/// The rules for previews, by the name of their stack.
pub type PreviewRules = BTreeMap<String, PreviewRule>;

/// A stack of the manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackEntry {
    /// Its directory, relative to the root of the repository.
    pub path: PathBuf,
    /// Its Compose files, relative to that directory; empty means the usual names.
    pub files: Vec<PathBuf>,
    /// The enabled profiles.
    pub profiles: Vec<String>,
    /// Files with variables, relative to its directory; empty means `.env`.
    pub env_files: Vec<PathBuf>,
    /// Variables, which take precedence over those files.
    pub env: BTreeMap<String, String>,
    /// The stacks to update first.
    pub depends_on: BTreeSet<String>,
    /// The time in which it must become healthy.
    pub timeout: Duration,
    /// Whether a failed rollout restores the last successful revision.
    pub rolls_back: bool,
    /// The commands that users may still run.
    pub allow_manual: BTreeSet<ManualCommand>,
}

/// A command that `allow_manual` can allow.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ManualCommand {
    /// `orc scale`.
    Scale,
    /// `orc stop`.
    Stop,
}

impl StackEntry {
    /// Returns the entry without any key for a directory.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self::read(path, "", &[])
    }

    /// Merges the defaults and the keys of a stack. Later layers take precedence.
    fn read(path: PathBuf, name: &str, layers: &[&StackKeys]) -> Self {
        let texts = |key: fn(&StackKeys) -> &Option<Vec<Text>>| {
            let items = last(layers, key).into_iter().flatten();
            items.map(|item| item.text.clone())
        };
        let mut env = BTreeMap::new();
        for variables in layers.iter().filter_map(|layer| layer.env.as_ref()) {
            for (key, value) in &variables.0 {
                let text = value.as_ref().map(|value| value.text.clone());
                env.insert(key.clone(), text.unwrap_or_default());
            }
        }
        let timeout = last(layers, |keys| &keys.timeout);
        let allowed = last(layers, |keys| &keys.allow_manual);
        Self {
            path,
            files: texts(|keys| &keys.files).map(PathBuf::from).collect(),
            profiles: texts(|keys| &keys.profiles).collect(),
            env_files: texts(|keys| &keys.env_files).map(PathBuf::from).collect(),
            env,
            // The defaults also apply to the stack that they name.
            depends_on: (texts(|keys| &keys.depends_on).filter(|other| other != name)).collect(),
            timeout: timeout.map_or(DEFAULT_TIMEOUT, |timeout| timeout.0),
            rolls_back: last(layers, |keys| &keys.failure_action) != Some(&FailureAction::Keep),
            allow_manual: allowed.into_iter().flatten().copied().collect(),
        }
    }
}

/// Returns the value of a key in the last layer that sets it.
fn last<'a, T>(layers: &[&'a StackKeys], key: fn(&StackKeys) -> &Option<T>) -> Option<&'a T> {
    layers.iter().rev().find_map(|layer| key(layer).as_ref())
}

impl ManifestKeys {
    fn defaults(&self) -> Option<&StackKeys> {
        self.defaults.as_ref().map(|defaults| &defaults.0)
    }

    /// Returns the keys of a listed stack, unless its entry is empty.
    fn stack(&self, name: &str) -> Option<&StackKeys> {
        self.stacks.as_ref()?.0.get(name)?.as_ref()
    }

    fn preview_rules(&self, manifest: &Manifest) -> PreviewRules {
        let rule = |(name, entry): (&String, _)| {
            let layers = Vec::from_iter(self.defaults().into_iter().chain(self.stack(name)));
            Some((name.clone(), PreviewRule::read(&layers, entry)?))
        };
        manifest.stacks.iter().filter_map(rule).collect()
    }
}

/// Returns the name of a discovered stack, from the name of its directory and from its entry.
pub type NameOf<'a> = &'a dyn Fn(&str, &StackEntry) -> String;

/// The files of a repository.
pub struct Repository<'a> {
    /// The files.
    pub files: &'a dyn Files,
    /// The directory that contains them all.
    pub root: &'a Path,
    /// Returns the names in a directory.
    pub children: &'a dyn Fn(&Path) -> Vec<String>,
}

/// Returns whether a directory has a Compose file with one of the usual names.
pub fn has_compose_file(files: &dyn Files, directory: &Path) -> bool {
    NAMES
        .iter()
        .any(|name| files.is_file(&directory.join(name)))
}

impl Repository<'_> {
    /// Reads the manifest in a directory, with its networks, volumes and rules for previews. Adds its text to `sources`.
    ///
    /// # Errors
    /// Returns the mistakes in the file, in the order of their locations.
    pub fn read(
        &self,
        directory: &Path,
        name_of: NameOf<'_>,
        sources: &mut Sources,
    ) -> Result<(Manifest, Shared, PreviewRules), Vec<Diagnostic>> {
        let path = directory.join(FILE_NAME);
        let unreadable = |error: &dyn std::error::Error| {
            let message = format!("cannot read `{FILE_NAME}`: {error}");
            vec![Diagnostic::error(Code::File, None, message)]
        };
        let content = self.files.read(&path, limits::FILE_BYTES);
        let content = content.map_err(|error| unreadable(&error))?;
        let text = units::decode_text(&content).map_err(|error| unreadable(&error))?;
        let file = sources.add(&path, FILE_NAME.to_owned(), text);
        let mut report = Report::default();
        let documents = yaml::parse(
            sources.text(file),
            file,
            yaml::Dialect::Manifest,
            &mut report,
        );
        let documents = documents.unwrap_or_default();
        if let Some(second) = documents
            .iter()
            .skip(1)
            .find(|document| !document.is_null())
        {
            report.error(
                Code::Schema,
                second.span,
                "the file must have only one document",
            );
        }
        let top = documents.first();
        let keys = top.and_then(|top| values::optional(FILE_NAME, top, &mut report));
        let keys: ManifestKeys = keys.unwrap_or_default();
        let manifest = top.filter(|_| report.errors() == 0).map(|top| {
            let shared = Shared::read(top, &mut report);
            let manifest = self.resolve(top, &keys, directory, name_of, &mut report);
            let previews = keys.preview_rules(&manifest);
            (manifest, shared, previews)
        });
        match report.errors() {
            0 => Ok(manifest.unwrap_or_default()),
            _ => Err(report.finish()),
        }
    }

    fn resolve(
        &self,
        top: &Node,
        keys: &ManifestKeys,
        directory: &Path,
        name_of: NameOf<'_>,
        report: &mut Report,
    ) -> Manifest {
        let mut directories = self.discover(keys, directory, name_of, report);
        let discovered = directories.iter();
        let aliases: BTreeMap<_, _> = discovered
            .map(|(name, path)| (discover::directory_name(path), name.clone()))
            .collect();
        self.add_listed(top, keys, directory, &mut directories, report);
        if directories.len() > limits::STACKS {
            report.error(
                Code::Limit,
                top.span,
                format!("there are more than {} stacks", limits::STACKS),
            );
            return Manifest::default();
        }
        // `depends_on` may name the directory of a discovered stack.
        let stack_of = |name: String| match aliases.get(&name) {
            Some(stack) if !directories.contains_key(&name) => stack.clone(),
            _ => name,
        };
        let mut stacks = BTreeMap::new();
        for (name, path) in &directories {
            let listed = keys.stack(name);
            let layers = Vec::from_iter(keys.defaults().into_iter().chain(listed));
            for item in last(&layers, |keys| &keys.depends_on).into_iter().flatten() {
                let other = stack_of(item.text.clone());
                if other == *name && listed.is_some_and(|listed| listed.depends_on.is_some()) {
                    report.error(
                        Code::Consistency,
                        item.span,
                        format!("stack `{name}` depends on itself"),
                    );
                } else if !directories.contains_key(&other) && !report.is_full() {
                    let message =
                        format!("stack `{name}` depends on `{other}`, which is not defined");
                    let hint =
                        unknown_name_hint("stacks", &other, directories.keys().map(String::as_str));
                    report.add(Diagnostic::error(Code::Consistency, item.span, message).hint(hint));
                }
            }
            let path = path.strip_prefix(self.root).unwrap_or(path).to_owned();
            let mut entry = StackEntry::read(path, name, &layers);
            let others = entry.depends_on.into_iter().map(stack_of);
            entry.depends_on = others.filter(|other| other != name).collect();
            stacks.insert(name.clone(), entry);
        }
        check_cycles(&stacks, top, report);
        Manifest {
            prune: keys.prune.unwrap_or(false),
            stacks,
        }
    }

    /// Adds the directories of the stacks that the file lists.
    fn add_listed(
        &self,
        top: &Node,
        keys: &ManifestKeys,
        directory: &Path,
        directories: &mut BTreeMap<String, PathBuf>,
        report: &mut Report,
    ) {
        for (name, entry) in top.get("stacks").into_iter().flat_map(Node::entries) {
            if !is_project_name(name) {
                let message = format!("`{name}` is not a valid stack name");
                report.add(Diagnostic::error(Code::Value, entry.key, message).hint(NAME_HINT));
            }
            let given = keys.stack(name).and_then(|stack| stack.path.as_ref());
            if given.is_some() || !directories.contains_key(name) {
                let (text, span) = given.map_or((name, entry.key), |path| (&path.text, path.span));
                directories.insert(
                    name.to_owned(),
                    self.directory(directory, text, span, report),
                );
            }
        }
    }

    /// Returns the absolute path of a directory, which must exist.
    fn directory(&self, base: &Path, text: &str, span: Span, report: &mut Report) -> PathBuf {
        let path = paths::absolute(base, Path::new(text));
        if text.starts_with('/') || !path.starts_with(self.root) {
            report.error(
                Code::Value,
                span,
                format!("`{text}` is outside the repository"),
            );
        } else if !self.files.is_dir(&path) {
            report.error(
                Code::File,
                span,
                format!("directory `{text}` does not exist"),
            );
        }
        path
    }
}

fn check_cycles(stacks: &BTreeMap<String, StackEntry>, top: &Node, report: &mut Report) {
    let how = Dependency {
        condition: Condition::Healthy,
        restart: false,
        required: true,
    };
    let edges = stacks.iter().flat_map(|(name, stack)| {
        stack
            .depends_on
            .iter()
            .map(move |other| (name.as_str(), other.as_str(), how))
    });
    if let Some(cycle) =
        DependencyGraph::from_edges(stacks.keys().map(String::as_str), edges).cycle()
    {
        let first = cycle.0.first().map_or("", String::as_str);
        report.error(
            Code::Consistency,
            top.locate(&["stacks", first, "depends_on"]),
            cycle.to_string(),
        );
    }
}

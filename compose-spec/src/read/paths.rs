//! Makes relative paths absolute. A path is relative to the project directory of its file, or in an extended file to
//! that file's directory. So the base depends on the location of the text.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::canonical::short_syntax::clean_path;
use crate::diagnostic::source::{FileId, Span};
use crate::format::{PathKind, Rule};
use crate::read::environment::Environment;
use crate::yaml::node::{Node, Value};

/// The base directory and variables for the values of one file.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    /// The base directory of relative paths; `None` keeps them relative.
    pub(crate) base: Option<PathBuf>,
    /// The project directory, which differs from `base` in an extended file.
    pub(crate) project: Option<PathBuf>,
    /// The variables.
    pub(crate) environment: Rc<Environment>,
}

/// The origins of all files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins {
    by_file: BTreeMap<FileId, Origin>,
    /// See `Loaded::fixed_paths`.
    pub(crate) fixed: RefCell<BTreeSet<PathBuf>>,
}

impl Origins {
    pub(crate) fn insert(&mut self, file: FileId, origin: Origin) {
        self.by_file.insert(file, origin);
    }

    /// Replaces the variables of the files read so far, after the project name is known.
    pub(crate) fn set_environment(&mut self, environment: &Rc<Environment>) {
        for origin in self.by_file.values_mut() {
            origin.environment = Rc::clone(environment);
        }
    }

    pub(crate) fn of(&self, span: Span) -> Option<&Origin> {
        self.by_file.get(&span.file)
    }

    /// Returns the absolute path for a path in a file.
    pub(crate) fn absolute(&self, text: &str, span: Span) -> String {
        let Some(origin) = self.of(span) else {
            return text.to_owned();
        };
        let text = expand_home(text, &origin.environment);
        if is_absolute(&text) {
            self.fixed.borrow_mut().insert(clean_path(&text).into());
        }
        match &origin.base {
            Some(base) if !is_absolute(&text) => join(base, &text),
            Some(_) => text,
            None => text,
        }
    }
}

/// Resolves every path in a canonical tree.
pub(crate) fn resolve(node: &mut Node, rule: &'static Rule, origins: &Origins) {
    match &mut node.value {
        Value::Map(map) => {
            for (key, entry) in map.iter_mut() {
                match (rule.path, rule.shape.entry(key)) {
                    (Some(PathKind::NamedContext), _) => {
                        resolve_text(&mut entry.node, PathKind::Context, origins);
                    }
                    (_, Some(rule)) => resolve(&mut entry.node, rule, origins),
                    (_, None) => {}
                }
            }
            if rule.form == Some(crate::format::Form::Mount) {
                resolve_mount(node, origins);
            }
        }
        Value::Seq(items) => {
            if let Some(rule) = rule.shape.item() {
                items
                    .iter_mut()
                    .for_each(|item| resolve(item, rule, origins));
            }
        }
        Value::String(_) => {
            if let Some(kind) = rule.path {
                resolve_text(node, kind, origins);
            }
        }
        _ => {}
    }
}

/// Returns the absolute sources of the bind mounts that the files give as relative paths. The tree must not be resolved
/// yet.
pub(crate) fn relative_sources(tree: &Node, origins: &Origins) -> BTreeSet<String> {
    let entries = |section: &str| tree.get(section).into_iter().flat_map(Node::entries);
    let mounts = entries("services")
        .filter_map(|(_, service)| service.node.get("volumes")?.as_seq())
        .flatten()
        .filter(|mount| mount.get_str("type") == Some("bind"))
        .filter_map(|mount| mount.get("source"));
    let devices = entries("volumes")
        .filter(|(_, volume)| is_local_bind(&volume.node))
        .filter_map(|(_, volume)| volume.node.get("driver_opts")?.get("device"));
    let relative = mounts.chain(devices).filter_map(|source| {
        let text = source.as_str().filter(|text| !is_absolute(text))?;
        Some(origins.absolute(text, source.span))
    });
    relative.collect()
}

/// Returns the environment files, secrets and configs that have absolute paths. The tree must not be resolved yet.
pub(crate) fn absolute_value_files(tree: &Node) -> impl Iterator<Item = PathBuf> {
    let entries = |section: &str| tree.get(section).into_iter().flat_map(Node::entries);
    let variables = entries("services")
        .filter_map(|(_, service)| service.node.get("env_file")?.as_seq())
        .flatten()
        .filter_map(|file| file.get_str("path"));
    let objects = entries("secrets").chain(entries("configs"));
    let contents = objects.filter_map(|(_, object)| object.node.get_str("file"));
    // The loader cleans the paths of environment files, and leaves the others as they are.
    (variables.map(clean_path).map(PathBuf::from))
        .chain(contents.map(PathBuf::from))
        .filter(|path| path.is_absolute())
}

fn resolve_text(node: &mut Node, kind: PathKind, origins: &Origins) {
    let span = node.span;
    if let Value::String(text) = &mut node.value
        && (kind == PathKind::Plain || !(text.is_empty() || is_remote(text)))
    {
        *text = origins.absolute(text, span);
    }
}

fn resolve_mount(node: &mut Node, origins: &Origins) {
    if node.get_str("type") == Some("bind")
        && let Some(source) = node.get_mut("source")
    {
        resolve_text(source, PathKind::Plain, origins);
    }
}

/// Resolves the host path of a local volume that is a bind mount, which is in its driver options.
pub(crate) fn resolve_volume(node: &mut Node, origins: &Origins) {
    if is_local_bind(node)
        && let Some(device) = node
            .get_mut("driver_opts")
            .and_then(|options| options.get_mut("device"))
    {
        resolve_text(device, PathKind::Plain, origins);
    }
}

/// Returns whether a volume is a directory of the host.
fn is_local_bind(volume: &Node) -> bool {
    let options = volume
        .get("driver_opts")
        .and_then(|options| options.get_str("o"));
    matches!(volume.get_str("driver"), None | Some("local"))
        && options.is_some_and(|options| options.split(',').any(|part| part == "bind"))
}

/// Returns whether a build context is a URL or another service.
fn is_remote(text: &str) -> bool {
    text.contains("://")
        || text.starts_with("git@")
        || text.starts_with("github.com/")
        || text.starts_with("service:")
        || text.starts_with("target:")
}

/// Replaces a leading `~` with the caller's home directory.
fn expand_home(text: &str, environment: &Environment) -> String {
    match (text.strip_prefix('~'), environment.get("HOME")) {
        (Some(rest), Some(home)) => clean_path(&format!("{home}/{rest}")),
        _ => text.to_owned(),
    }
}

/// Returns whether a path is absolute on Linux or Windows.
pub(crate) fn is_absolute(text: &str) -> bool {
    let bytes = text.as_bytes();
    let drive = matches!(bytes, [letter, b':', b'/' | b'\\', ..] if letter.is_ascii_alphabetic());
    text.starts_with('/') || text.starts_with(r"\\") || drive
}

/// Returns `base/text` without `.`, `..` and doubled slashes.
pub(crate) fn join(base: &Path, text: &str) -> String {
    clean_path(&format!("{}/{text}", base.to_string_lossy()))
}

/// Returns the absolute path for a path of the request.
pub(crate) fn absolute(base: &Path, path: &Path) -> PathBuf {
    if path.as_os_str() == "-" || path.is_absolute() {
        return path.to_owned();
    }
    PathBuf::from(join(base, &path.to_string_lossy()))
}

/// Returns the directory of a file.
pub(crate) fn parent(path: &Path) -> PathBuf {
    path.parent()
        .map_or_else(|| PathBuf::from("/"), Path::to_owned)
}

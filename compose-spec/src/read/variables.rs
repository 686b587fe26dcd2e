//! Resolves the variables and labels of services from the environment, from environment files and from label files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::diagnostic::source::Span;
use crate::diagnostic::{Code, Diagnostic};
use crate::read::dotenv::{self, Assignment};
use crate::read::environment::Environment;
use crate::read::loader::Loader;
use crate::read::paths::Origins;
use crate::request::Unset;
use crate::yaml::node::{Entry, Map, Node, Value};

/// Sets variables without a value to those of the environment. Build arguments that are not set there are removed.
pub(crate) fn inherit_values(service: &mut Node, origins: &Origins) {
    if let Some(environment) = service.get_mut("environment") {
        fill(environment, origins);
    }
    if let Some(args) = service
        .get_mut("build")
        .and_then(|build| build.get_mut("args"))
    {
        fill(args, origins);
        if let Some(map) = args.as_map_mut() {
            map.retain(|_, entry| !entry.node.is_null());
        }
    }
}

/// Returns the values that secrets and configs take from `environment`, by section and key.
pub(crate) fn of_contents(
    tree: &Node,
    origins: &Origins,
) -> BTreeMap<(&'static str, String), String> {
    let mut values = BTreeMap::new();
    for section in ["secrets", "configs"] {
        for (key, entry) in tree.get(section).into_iter().flat_map(Node::entries) {
            if let Some(name) = entry.node.get("environment")
                && let Some(origin) = origins.of(name.span)
                && let Some(value) = name.as_str().and_then(|name| origin.environment.get(name))
            {
                values.insert((section, key.to_owned()), value.to_owned());
            }
        }
    }
    values
}

fn fill(variables: &mut Node, origins: &Origins) {
    for (name, entry) in variables.entries_mut() {
        if entry.node.is_null()
            && let Some(origin) = origins.of(entry.node.span)
            && let Some(value) = origin.environment.get(name)
        {
            entry.node.value = Value::String(value.to_owned());
        }
    }
}

impl Loader<'_> {
    /// Reads the `label_file` and `env_file` of all services that are not skipped.
    pub(crate) fn merge_value_files(&mut self, tree: &mut Node, skipped: &BTreeSet<String>) {
        let services = tree
            .get_mut("services")
            .into_iter()
            .flat_map(Node::entries_mut);
        for (_, entry) in services.filter(|(name, _)| !skipped.contains(*name)) {
            self.merge_label_files(&mut entry.node);
            if !self.request.no_env_resolution {
                self.merge_environment_files(&mut entry.node);
            }
        }
    }

    /// Adds the variables of environment files to the service's `environment`, which takes precedence.
    fn merge_environment_files(&mut self, service: &mut Node) {
        let Some(files) = service.take("env_file") else {
            return;
        };
        let mut folded = Map::new();
        let own = service.get("environment").cloned();
        for file in files.as_seq().unwrap_or_default() {
            let found = self.read_env_file(file, own.as_ref(), &folded);
            if self
                .fold(&mut folded, found.unwrap_or_default(), file.span)
                .is_none()
            {
                break;
            }
        }
        let Some(map) = service.as_map_mut() else {
            return;
        };
        if let Some(own) = own
            && let Value::Map(entries) = own.value
        {
            folded.merge(entries, |_, _, own| own);
        }
        if !folded.is_empty() {
            let node = Node::new(Value::Map(folded), files.span);
            map.insert(
                "environment",
                Entry {
                    key: files.span,
                    node,
                },
            );
        }
    }

    /// Adds the values of the file that is named at `at`. Later ones take precedence.
    fn fold(&mut self, folded: &mut Map, found: Vec<Assignment>, at: Span) -> Option<()> {
        let entries = found.into_iter().filter_map(
            |Assignment {
                 name, value, span, ..
             }| {
                Some((
                    name.into(),
                    Entry {
                        key: span,
                        node: Node::text(value?, span),
                    },
                ))
            },
        );
        let new = Node::new(Value::Map(Map::from_pairs(entries.collect())), at);
        self.spend(|| new.weight(), at)?;
        if let Value::Map(new) = new.value {
            folded.merge(new, |_, _, new| new);
        }
        Some(())
    }

    /// Returns the variables of one `env_file` entry.
    fn read_env_file(
        &mut self,
        entry: &Node,
        own: Option<&Node>,
        folded: &Map,
    ) -> Option<Vec<Assignment>> {
        let path = entry.get("path")?;
        let span = path.span;
        // The variables of the earlier files are copied for each file.
        self.spend(
            || folded.iter().map(|(_, entry)| entry.node.weight()).sum(),
            span,
        )?;
        let text = path.as_str()?.to_owned();
        let path = Path::new(&text);
        let path = crate::read::paths::absolute(&self.request.working_dir, path);
        if entry.get("required").and_then(Node::as_bool) == Some(false) && !self.files.exists(&path)
        {
            self.uses.unset.push(Unset {
                variable: String::new(),
                keys: Vec::new(),
            });
            return None;
        }
        let outside = self
            .origins
            .of(span)
            .map(|origin| (*origin.environment).clone())
            .unwrap_or_default();
        let outside = with_variables(outside, own.and_then(Node::as_map));
        let earlier = with_variables(Environment::default(), Some(folded));
        match entry.get_str("format") {
            None | Some("") => {
                let found = self.environment_file(&path, &outside, &earlier, Some(span))?;
                Some(with_inherited_values(found, &outside, &earlier))
            }
            Some("raw") => {
                let file = self.read(&path, "environment file", Some(span))?;
                match dotenv::parse_raw(self.sources.text(file), file) {
                    Ok(found) => Some(with_inherited_values(found, &outside, &earlier)),
                    Err(finding) => {
                        self.report
                            .add(finding.related(span, "the file is used here"));
                        None
                    }
                }
            }
            Some(format) => {
                let message = format!("`{format}` is not a valid format of environment files");
                let at = entry.get("format").map_or(span, |node| node.span);
                self.report.add(
                    Diagnostic::error(Code::Value, at, message)
                        .hint("remove `format`, or use `raw` to read values literally"),
                );
                None
            }
        }
    }

    /// Adds the labels of label files to the service's `labels`, which take precedence.
    fn merge_label_files(&mut self, service: &mut Node) {
        let Some(files) = service.take("label_file") else {
            return;
        };
        let mut folded = Map::new();
        for file in files.as_seq().unwrap_or_default() {
            let Some(text) = file.as_str() else { continue };
            let path = crate::read::paths::absolute(&self.request.working_dir, Path::new(text));
            // Labels do not use variables of the environment.
            let none = Environment::default();
            let found = self.environment_file(&path, &none, &none, Some(file.span));
            if self
                .fold(&mut folded, found.unwrap_or_default(), file.span)
                .is_none()
            {
                break;
            }
        }
        if let Some(own) = service.take("labels")
            && let Value::Map(entries) = own.value
        {
            folded.merge(entries, |_, _, own| own);
        }
        if let Some(map) = service.as_map_mut() {
            let node = Node::new(Value::Map(folded), files.span);
            map.insert(
                "labels",
                Entry {
                    key: files.span,
                    node,
                },
            );
        }
    }
}

/// Sets variables without a value to their value outside, or else in an earlier file.
fn with_inherited_values(
    mut found: Vec<Assignment>,
    outside: &Environment,
    earlier: &Environment,
) -> Vec<Assignment> {
    // Only the last line of a name counts, and each other one would copy the value.
    let mut seen = BTreeSet::new();
    for assignment in found.iter_mut().rev() {
        if assignment.value.is_none() && seen.insert(assignment.name.clone()) {
            let value = outside
                .get(&assignment.name)
                .or_else(|| earlier.get(&assignment.name));
            assignment.value = value.map(str::to_owned);
        }
    }
    found
}

/// Adds variables to an environment, unless they are set already.
fn with_variables(mut environment: Environment, variables: Option<&Map>) -> Environment {
    for (name, entry) in variables.into_iter().flat_map(Map::iter) {
        if let Some(value) = entry.node.as_str() {
            environment.set_default(name, value.to_owned(), None::<Span>);
        }
    }
    environment
}

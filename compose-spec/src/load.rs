//! The phases of loading, in order.
//!
//! For each file: YAML, interpolation, `extends`, `include`, and merging into the previous files. Then for the whole
//! project: schema, canonical forms, paths, variables, defaults, types, consistency and selection.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::canonical::Canonical;
use crate::canonical::finish;
use crate::canonical::normalize;
use crate::check::consistency::{self, Declared};
use crate::check::lint;
use crate::check::preflight;
use crate::check::validate;
use crate::diagnostic::source::{FileId, Span};
use crate::diagnostic::{Code, Diagnostic};
use crate::format::attribute_path::AttributePath;
use crate::format::schema;
use crate::merge::dedup;
use crate::project::decode;
use crate::project::select;
use crate::project::{Project, Service};
use crate::read::files::Files;
use crate::read::include::Scope;
use crate::read::interpolate::PROJECT;
use crate::read::loader::Loader;
use crate::read::paths;
use crate::read::variables;
use crate::request::{LoadRequest, Loaded};
use crate::support;
use crate::yaml::node::{Map, Node, Value};

/// Loads a project, or reports why it cannot be loaded.
///
/// Reports all errors and warnings together. The project is `None` if there is an error.
#[must_use]
pub fn load(request: &LoadRequest, files: &dyn Files) -> Loaded {
    let mut loader = Loader::new(request, files);
    let mut loaded = Loaded::default();
    run(&mut loader, &mut loaded);
    if loader.report.errors() > 0 {
        loaded.project = None;
        loaded.document = None;
    }
    loaded.variables = std::mem::take(&mut loader.uses.variables);
    loaded.unset = std::mem::take(&mut loader.uses.unset);
    let origins = std::mem::take(&mut loader.uses.origins);
    loaded.diagnostics = loader.report.finish();
    for finding in &mut loaded.diagnostics {
        add_origins(finding, &origins);
        add_include_chain(finding, &mut loader.included_from);
    }
    loaded.fixed_paths = loader.origins.fixed.take();
    loaded.sources = loader.sources;
    hide_files_outside(&mut loaded, request, files);
    for finding in &mut loaded.diagnostics {
        crate::diagnostic::spaces::explain(finding, &loaded.sources);
    }
    loaded
}

/// Returns the name that a project's files or variables give it; empty if they give none. Returns `None` if a file is invalid.
#[must_use]
pub fn declared_name(request: &LoadRequest, files: &dyn Files) -> Option<String> {
    let mut loader = Loader::new(request, files);
    let found = loader.discover()?;
    let (scope, mut documents) = (Scope::of(&found), Vec::new());
    for path in &found.files {
        let read = loader.documents(path, "Compose file", None, loader.origin_of(&scope))?;
        documents.extend(read.into_iter().map(|document| (path.clone(), document)));
    }
    loader.declared_name(&documents, &found)
}

/// Removes the content of files outside the project from messages: `include: [/etc/shadow]` must not print passwords.
/// Files that the caller names are shown.
fn hide_files_outside(loaded: &mut Loaded, request: &LoadRequest, files: &dyn Files) {
    let root = files.real_path(&loaded.project_directory);
    let here = &request.working_dir;
    let named: Vec<PathBuf> = request
        .env_files
        .iter()
        .map(|path| paths::absolute(here, path))
        .collect();
    let is_shown = |path: &Path| {
        loaded.files.iter().chain(&named).any(|known| known == path)
            || files.real_path(path).starts_with(&root)
    };
    loaded.sources.hide(|path| !is_shown(path));
    for finding in &mut loaded.diagnostics {
        // Only these diagnostics quote arbitrary text. Others name attributes, variables, or valid values.
        let quotes = matches!(finding.code, Code::Yaml | Code::Dotenv);
        if let Some(span) = finding
            .span
            .filter(|span| quotes && loaded.sources.is_private(span.file))
        {
            finding.message = format!(
                "{} contains an invalid line",
                loaded.sources.display_path(span.file)
            );
            finding.hint = Some(
                "its content is not shown because the file is outside the project directory".into(),
            );
        }
    }
}

/// Adds the locations where the variables of an invalid value were set.
fn add_origins(finding: &mut Diagnostic, origins: &BTreeMap<Span, Vec<(Span, String)>>) {
    let Some(found) = finding.span.and_then(|span| origins.get(&span)) else {
        return;
    };
    for (span, name) in found {
        finding
            .related
            .push((*span, format!("`{name}` is set here")));
    }
}

/// Adds the chain of `extends` and `include` that led to the file, to the first diagnostic of each file.
fn add_include_chain(
    finding: &mut Diagnostic,
    brought: &mut BTreeMap<FileId, (Span, &'static str)>,
) {
    let mut file = finding.span.map(|span| span.file);
    while let Some((at, how)) = file.and_then(|file| brought.remove(&file)) {
        finding.related.push((at, how.to_owned()));
        file = Some(at.file);
    }
}

fn run(loader: &mut Loader<'_>, loaded: &mut Loaded) -> Option<()> {
    let found = loader.discover()?;
    loaded.files.clone_from(&found.files);
    loaded.env_files.clone_from(&found.env_files);
    loaded
        .project_directory
        .clone_from(&found.project_directory);
    let mut scope = Scope::of(&found);
    let mut documents: Vec<(PathBuf, Node)> = Vec::new();
    let mut unreadable = false;
    for path in &found.files {
        let origin = loader.origin_of(&scope);
        match loader.documents(path, "Compose file", None, origin) {
            Some(found) => {
                documents.extend(found.into_iter().map(|document| (path.clone(), document)))
            }
            None => unreadable = true,
        }
    }
    if unreadable {
        // The missing file could define values that the others need, such as the project name.
        return None;
    }
    let name = loader.project_name(&documents, &found)?;
    let mut environment = found.environment;
    environment.set("COMPOSE_PROJECT_NAME", name.clone(), None);
    loaded.environment = environment.to_map();
    scope.environment = Rc::new(environment);
    loader.origins.set_environment(&scope.environment);
    if documents.is_empty() {
        if loader.report.errors() == 0 {
            loader.report_empty_files(&found.files);
        }
        return None;
    }
    let mut merged: Option<Node> = None;
    for (path, document) in documents {
        if let Some(so_far) = &merged {
            // Errors in a file are reported even if a later file overrides the value.
            let (mut so_far, key) = (so_far.clone(), so_far.span);
            schema::check(
                &mut so_far,
                &PROJECT,
                &AttributePath::TOP,
                key,
                &mut loader.report,
            );
        }
        loader.add_document(&mut merged, document, &path, &scope);
    }
    let mut tree = merged?;
    let declared = Declared::of(&tree);
    canonicalize(loader, &mut tree);
    if tree.as_map().is_none_or(Map::is_empty) && loader.report.errors() == 0 {
        loader.report_empty_files(&loaded.files);
    }
    loaded.content_variables = variables::of_contents(&tree, &loader.origins);
    tree.set("name", Value::String(name.clone()));
    loaded.is_normalized = !loader.request.no_normalize;
    if loaded.is_normalized {
        normalize::normalize(&mut tree, &name);
    }
    let done = build_project(loader, &mut tree, &declared, loaded, &scope);
    loaded.places = Some(tree);
    done
}

/// Converts the merged tree to canonical forms.
fn canonicalize(loader: &mut Loader<'_>, tree: &mut Node) {
    let key = tree.span;
    schema::check(tree, &PROJECT, &AttributePath::TOP, key, &mut loader.report);
    lint::check(tree, &mut loader.report);
    if let Some(version) = tree.take("version") {
        loader.report.add(
            Diagnostic::warning(
                Code::Suspicious,
                version.span,
                "`version` is obsolete and ignored",
            )
            .hint("remove it"),
        );
    }
    let lenient = loader.request.no_interpolate;
    let mut canonical = Canonical {
        report: &mut loader.report,
        lenient,
    };
    canonical.canonicalize(tree, &PROJECT, &AttributePath::TOP);
    dedup::remove_duplicates(tree, &PROJECT);
    if loader.report.errors() == 0 {
        validate::check(tree, &mut loader.report);
    }
    finish::secret_targets(tree);
    if !loader.request.no_path_resolution || !loader.extended.is_empty() {
        loader.relative_sources = paths::relative_sources(tree, &loader.origins);
        paths::absolute_value_files(tree).for_each(|path| loader.files.announce_absolute(&path));
        paths::resolve(tree, &PROJECT, &loader.origins);
        if let Some(volumes) = tree.get_mut("volumes") {
            for (_, entry) in volumes.entries_mut() {
                paths::resolve_volume(&mut entry.node, &loader.origins);
            }
        }
    }
    if let Some(services) = tree.get_mut("services") {
        for (_, entry) in services.entries_mut() {
            variables::inherit_values(&mut entry.node, &loader.origins);
            if let Some(build) = entry.node.get_mut("build")
                && !build.has("context")
            {
                let origin = loader.origins.of(build.span);
                let project = origin.and_then(|origin| origin.project.as_deref());
                let context = project.map_or_else(|| ".".to_owned(), |path| paths::join(path, "."));
                build.set("context", Value::String(context));
            }
        }
    }
}

/// Converts the canonical tree to the project, checks it, and selects services.
fn build_project(
    loader: &mut Loader<'_>,
    tree: &mut Node,

    declared: &Declared,
    loaded: &mut Loaded,
    scope: &Scope,
) -> Option<()> {
    loaded.profiles = select::declared_profiles(tree);
    if loader.request.no_interpolate {
        loaded.document = Some(crate::yaml::document::to_json(tree));
        return Some(());
    }
    let mut profiles = loader.profiles(&scope.environment);
    loaded.fixed_addresses = select::fixed_addresses(tree);
    profiles.extend(select::profiles_of_named(
        tree,
        &loader.request.services,
        &profiles,
    ));
    let disabled = select::remove_disabled(tree, &profiles);
    // A service that does not start need not be supported, and its files need not exist on this machine.
    let unrelated = select::unselected(tree, &loader.request.services, false);
    let skipped = select::unselected(tree, &loader.request.services, loader.request.no_deps);
    loaded.skipped_dependencies = &skipped - &unrelated;
    if !loader.request.no_requirements {
        let selected = (!skipped.is_empty()).then(|| select::with_only_builds_of(tree, &skipped));
        let selected = selected.as_ref().unwrap_or(tree);
        loaded.requirements = support::requirements(selected, loader.request.target);
    }
    loader.merge_value_files(tree, &skipped);
    finish::finish(tree, &PROJECT);
    let mut project = typed(loader, tree)?;
    project.relative_sources = std::mem::take(&mut loader.relative_sources);
    project.has_underscore_names = loaded.is_enabled("COMPOSE_COMPATIBILITY");
    loaded.disabled = disabled;
    let invalid_update = preflight::share_update_rule(&mut project, tree);
    if !loader.request.no_consistency {
        consistency::check(
            &project,
            tree,
            declared,
            &loaded.disabled,
            &mut loader.report,
        );
    }
    loaded.named = project
        .services
        .keys()
        .chain(&loaded.disabled)
        .cloned()
        .collect();
    loaded.unselected = select::has_linked_builds(&project).then(|| project.clone());
    select::check_names(
        &project,
        &loader.request.services,
        &loaded.disabled,
        &mut loader.report,
    );
    (project.services).retain(|name, _| !unrelated.contains(name));
    loaded.unstartable = consistency::addresses::check(&project, tree);
    (loaded.unstartable).extend(consistency::shared_container_names(&project, tree));
    if !loader.request.all_resources {
        select::remove_unused(&mut project);
    }
    select::remove_dependencies(&mut project, &loaded.skipped_dependencies);
    if !loader.request.no_requirements {
        loaded.unstartable.extend(preflight::check(&project, tree));
        loaded.unstartable.extend(invalid_update);
        let directory = &loaded.project_directory;
        let page = preflight::error_page::check(&project, tree, directory, loader.files);
        loaded.unstartable.extend(page);
    }
    loaded.project = Some(project);
    Some(())
}

/// Converts the tree to types, service by service so that all errors are found.
fn typed(loader: &mut Loader<'_>, tree: &mut Node) -> Option<Project> {
    let mut project = Project::default();
    let mut complete = true;
    // Invalid values were removed, so missing values are not reported as well.
    let damaged = loader.report.errors() > 0;
    for (key, entry) in tree.entries_mut() {
        let node = &mut entry.node;
        let result = match key {
            "name" => decode::decode(node).map(|name| project.name = name),
            "services" => {
                for (name, entry) in node.entries_mut() {
                    match decode::decode::<Box<Service>>(&mut entry.node) {
                        Ok(service) => {
                            project.services.insert(name.to_owned(), service);
                        }
                        Err(_) if damaged => complete = false,
                        Err(error) => {
                            complete = false;
                            loader.report.error(
                                Code::Value,
                                error.span,
                                format!("service `{name}`: {}", error.message),
                            );
                        }
                    }
                }
                Ok(())
            }
            "networks" => decode::decode(node).map(|networks| project.networks = networks),
            "volumes" => decode::decode(node).map(|volumes| project.volumes = volumes),
            "secrets" => decode::decode(node).map(|secrets| project.secrets = secrets),
            "configs" => decode::decode(node).map(|configs| project.configs = configs),
            "models" => decode::decode(node).map(|models| project.models = models),
            key if key.starts_with("x-") => {
                crate::yaml::document::check_numbers(node, &mut loader.report);
                project
                    .extensions
                    .0
                    .insert(key.to_owned(), crate::yaml::document::to_json(node));
                Ok(())
            }
            _ => Ok(()),
        };
        if let Err(error) = result {
            complete = false;
            if damaged {
                continue;
            }
            loader.report.error(
                Code::Value,
                error.span,
                format!("`{key}`: {}", error.message),
            );
        }
    }
    complete.then_some(project)
}

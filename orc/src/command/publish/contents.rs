//! The files of a published project, which all lie in one directory.
//!
//! Compose files keep their text, so their variables get their values where the stack runs. Only the paths in `extends` change.
//! A last document renames the environment files, and removes what refers to sources.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use client::failure::{Context, Failure, Outcome};
use client::project::files::relative;
use compose_spec::{LoadRequest, Loaded, MemoryFiles, Project, clean_path};
use images::{MAIN_FILE, ProjectFiles, add_document};
use serde_json::json;

use crate::limits::PUBLISHED_FILE_BYTES;

/// A file, with the path that the user knows it by.
pub(super) struct Part {
    pub(super) shown: String,
    /// Its published name. Several Compose files share [`MAIN_FILE`].
    name: String,
    pub(super) text: String,
}

#[derive(Default)]
pub(super) struct Contents {
    pub(super) compose: Vec<Part>,
    pub(super) variables: Vec<Part>,
    /// The environment files that are not included.
    pub(super) left_out: BTreeSet<String>,
    /// The attributes of the last document, as YAML, for each service.
    changes: BTreeMap<String, BTreeMap<&'static str, String>>,
}

impl Contents {
    pub(super) fn of(loaded: &Loaded, with_env: bool) -> Outcome<Self> {
        let (sources, directory) = (&loaded.sources, &loaded.project_directory);
        let is_extended = |path: &&Path| {
            sources
                .find(path)
                .is_some_and(|file| sources.is_compose(file))
                && !loaded.files.iter().any(|own| own == path)
        };
        let extended = sources.paths().filter(is_extended).zip(1..);
        let extended = BTreeMap::from_iter(
            extended.map(|(path, number)| (path, format!("base-{number}.yaml"))),
        );
        let main = loaded
            .files
            .iter()
            .map(|path| (path.as_path(), MAIN_FILE, directory.as_path()));
        let others = extended
            .iter()
            .map(|(path, name)| (*path, name.as_str(), path.parent().unwrap_or(directory)));
        let mut contents = Self::default();
        for (path, name, base) in main.chain(others) {
            let text = sources.find(path).map_or("", |file| sources.text(file));
            let new_name = |path: &str| {
                let path = clean_path(&base.join(path).to_string_lossy());
                extended.get(Path::new(&path)).cloned()
            };
            contents.compose.push(Part {
                shown: relative(path, directory),
                name: name.to_owned(),
                text: rename_files(text, new_name),
            });
        }
        contents.change_services(loaded, with_env)?;
        Ok(contents)
    }

    /// Notes the attributes that refer to files of this host.
    fn change_services(&mut self, loaded: &Loaded, with_env: bool) -> Outcome {
        let directory = &loaded.project_directory;
        for (name, service) in &crate::project::project(loaded)?.services {
            let mut files = Vec::new();
            for file in service
                .env_file
                .iter()
                .filter(|file| Path::new(&file.path).exists())
            {
                let shown = relative(Path::new(&file.path), directory);
                if with_env {
                    let mut entry = json!(file);
                    entry["path"] = json!(self.include(Path::new(&file.path), shown)?);
                    files.push(entry);
                } else {
                    self.left_out.insert(shown);
                }
            }
            let reset = || "!reset null".to_owned();
            let changes = [
                (
                    "env_file",
                    !service.env_file.is_empty(),
                    format!("!override {}", json!(files)),
                ),
                ("build", service.build.is_some(), reset()),
                ("develop", service.develop.is_some(), reset()),
                (
                    "pull_policy",
                    service.pull_policy.as_deref() == Some("build"),
                    reset(),
                ),
            ];
            for (attribute, _, value) in changes.into_iter().filter(|(_, applies, _)| *applies) {
                self.changes
                    .entry(name.clone())
                    .or_default()
                    .insert(attribute, value);
            }
        }
        Ok(())
    }

    /// Adds an environment file, and returns its published name.
    fn include(&mut self, path: &Path, shown: String) -> Outcome<String> {
        if let Some(known) = self.variables.iter().find(|part| part.shown == shown) {
            return Ok(known.name.clone());
        }
        let doing = || format!("cannot read `{shown}`");
        let content = host_ops::file::read_regular(path, PUBLISHED_FILE_BYTES).doing(doing)?;
        let text = units::decode_text(&content).doing(doing)?;
        let name = format!("{}.env", self.variables.len() + 1);
        self.variables.push(Part {
            shown,
            name: name.clone(),
            text,
        });
        Ok(name)
    }

    /// Gives each service the image that it has in this project.
    pub(super) fn pin_images(&mut self, project: &Project) {
        for (name, service) in &project.services {
            if let Some(image) = &service.image {
                self.changes
                    .entry(name.clone())
                    .or_default()
                    .insert("image", json!(image).to_string());
            }
        }
    }

    /// Names the Compose files, for a message.
    pub(super) fn texts(&self) -> String {
        Vec::from_iter(self.compose.iter().map(|part| format!("`{}`", part.shown))).join(", ")
    }

    pub(super) fn files(&self) -> ProjectFiles {
        let mut last = String::new();
        for (name, changes) in &self.changes {
            last += &format!("  {}:\n", json!(name));
            last.extend(
                changes
                    .iter()
                    .map(|(attribute, value)| format!("    {attribute}: {value}\n")),
            );
        }
        let last = (!last.is_empty()).then(|| format!("services:\n{last}"));
        let parts = self.compose.iter().chain(&self.variables);
        let parts = parts.map(|part| (part.name.as_str(), &part.text));
        let mut files = ProjectFiles::new();
        for (name, text) in parts.chain(last.iter().map(|text| (MAIN_FILE, text))) {
            add_document(files.entry(name.to_owned()).or_default(), text.as_bytes());
        }
        files
    }

    /// Returns the published files in a directory that has nothing else, and a request for them.
    pub(super) fn in_memory(&self) -> (LoadRequest, MemoryFiles) {
        let (directory, mut files) = (PathBuf::from("/published"), MemoryFiles::new());
        for (name, content) in self.files() {
            files.insert(
                directory.join(name),
                String::from_utf8_lossy(&content).into_owned(),
            );
        }
        let request = LoadRequest {
            working_dir: directory,
            ..LoadRequest::default()
        };
        (request, files)
    }

    /// Fails if the published project would need a file of this host.
    pub(super) fn check(&self, request: &LoadRequest, loaded: &Loaded) -> Outcome {
        let (elsewhere, files) = self.in_memory();
        let mut env = loaded.environment.clone();
        env.remove("COMPOSE_ENV_FILES");
        let elsewhere = LoadRequest {
            files: vec![MAIN_FILE.into()],
            profiles: request.profiles.clone(),
            no_consistency: true,
            env,
            ..elsewhere
        };
        let again = compose_spec::load(&elsewhere, &files);
        let Some(error) = again.diagnostics.iter().find(|found| found.is_error()) else {
            return Ok(());
        };
        Err(Failure::new("cannot publish a project that needs other files of this host, as with `include` or `label_file`")
            .causes([error.message.clone()])
            .hint("name the files with `-f`, or merge them with `orc config`, which fills in all variables"))
    }
}

/// Replaces each path after `file:` for which there is a new name.
fn rename_files(text: &str, new_name: impl Fn(&str) -> Option<String>) -> String {
    let mut parts = text.split_inclusive("file:");
    let mut renamed = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let value = part.trim_start_matches([' ', '\t', '"', '\'']);
        let end = value.find(['"', '\'', ',', '}', '#', '\r', '\n']);
        let path = value[..end.unwrap_or(value.len())].trim_end();
        match new_name(path) {
            Some(name) => renamed += &part.replacen(path, &name, 1),
            None => renamed += part,
        }
    }
    renamed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_paths_of_known_files_are_renamed() {
        for (text, expect) in [
            ("file: a/b c.yaml # a/b c.yaml", "file: new # a/b c.yaml"),
            ("{file: 'a/b c.yaml', x: 1}", "{file: 'new', x: 1}"),
            ("file:  a/b c.yaml\r\nfile: d", "file:  new\r\nfile: d"),
            ("command: a/b c.yaml\nfile:", "command: a/b c.yaml\nfile:"),
        ] {
            let new_name = |path: &str| (path == "a/b c.yaml").then(|| "new".to_owned());
            assert_eq!(rename_files(text, new_name), expect);
        }
    }
}

//! Finds the Compose files, the variables, the project directory and the project name.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::diagnostic::report::Report;
use crate::diagnostic::{Code, Diagnostic};
use crate::format::attribute_path::AttributePath;
use crate::format::cast;
use crate::read::environment::Environment;
use crate::read::files::Files;
use crate::read::include::Scope;
use crate::read::interpolate::{Context, Uses, interpolate};
use crate::read::loader::Loader;
use crate::read::paths;
use crate::yaml::node::Node;

/// The variable that names the project.
const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
/// Names of Compose files, in order of preference.
pub(crate) const NAMES: &[&str] = &[
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
/// Names of override files, in order of preference.
const OVERRIDES: &[&str] = &[
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Returns the Compose file in a directory or its nearest parent, and the override file beside it.
#[must_use]
pub fn default_files(start: &Path, files: &dyn Files) -> Option<Vec<PathBuf>> {
    start.ancestors().find_map(|directory| {
        let first = |names: &[&str]| {
            names
                .iter()
                .map(|name| directory.join(name))
                .find(|path| files.is_file(path))
        };
        Some(
            std::iter::once(first(NAMES)?)
                .chain(first(OVERRIDES))
                .collect(),
        )
    })
}

/// The files and variables of a project.
pub(crate) struct Found {
    /// Compose files in order.
    pub(crate) files: Vec<PathBuf>,
    /// The environment files that replace `.env`.
    pub(crate) env_files: Vec<PathBuf>,
    /// The base directory of relative paths.
    pub(crate) project_directory: PathBuf,
    /// Variables of the caller and of environment files. Those of the caller take precedence.
    pub(crate) environment: Environment,
}

impl Scope {
    /// Returns the scope of a project's own files.
    pub(crate) fn of(found: &Found) -> Self {
        Self {
            base: found.project_directory.clone(),
            environment: Rc::new(found.environment.clone()),
            chain: Vec::new(),
        }
    }
}

impl Loader<'_> {
    /// Finds files and variables. Reports an error and returns `None` if there is no Compose file.
    pub(crate) fn discover(&mut self) -> Option<Found> {
        let request = self.request;
        let here = &request.working_dir;
        let directory = request
            .project_directory
            .as_ref()
            .map(|path| paths::absolute(here, path));
        let mut environment = Environment::of_caller(&request.env);
        let named: Vec<PathBuf> = request
            .files
            .iter()
            .map(|path| paths::absolute(here, path))
            .collect();
        let explicit = self.explicit_env_files(&environment);
        let mut first = None;
        if explicit.is_empty() {
            let base = directory
                .clone()
                .or_else(|| named.first().map(|file| self.folder_of(file)));
            let base = base.unwrap_or_else(|| here.clone());
            self.default_env_file(&mut environment, &base);
            first = Some(base);
        } else {
            environment = self.with_environment_files(&environment, &explicit);
        }
        let files = if named.is_empty() {
            self.find_files(&environment, directory.as_deref())?
        } else {
            named
        };
        let project_directory = directory.unwrap_or_else(|| {
            files
                .first()
                .map_or_else(|| here.clone(), |file| self.folder_of(file))
        });
        if explicit.is_empty() && first.is_some_and(|first| first != project_directory) {
            self.default_env_file(&mut environment, &project_directory);
        }
        Some(Found {
            files,
            env_files: explicit,
            project_directory,
            environment,
        })
    }

    fn folder_of(&self, file: &Path) -> PathBuf {
        if file.as_os_str() == "-" {
            self.request.working_dir.clone()
        } else {
            paths::parent(file)
        }
    }

    fn explicit_env_files(&self, environment: &Environment) -> Vec<PathBuf> {
        let here = &self.request.working_dir;
        if !self.request.env_files.is_empty() {
            return self
                .request
                .env_files
                .iter()
                .map(|path| paths::absolute(here, path))
                .collect();
        }
        let listed = environment.get("COMPOSE_ENV_FILES").unwrap_or_default();
        listed
            .split(',')
            .filter(|path| !path.is_empty())
            .map(|path| paths::absolute(here, Path::new(path)))
            .collect()
    }

    /// Adds the variables of a directory's `.env`, unless they are set already.
    fn default_env_file(&mut self, environment: &mut Environment, directory: &Path) {
        let disabled = environment
            .get("COMPOSE_DISABLE_ENV_FILE")
            .and_then(cast::to_bool)
            .unwrap_or(false)
            || environment.get("COMPOSE_DISABLE_ENV_FILE") == Some("1");
        let file = directory.join(".env");
        if !disabled && self.files.is_file(&file) {
            *environment = self.with_environment_files(environment, &[file]);
        }
    }

    fn find_files(
        &mut self,
        environment: &Environment,
        directory: Option<&Path>,
    ) -> Option<Vec<PathBuf>> {
        let here = &self.request.working_dir;
        if let Some(listed) = environment
            .get("COMPOSE_FILE")
            .filter(|listed| !listed.is_empty())
        {
            let separator = environment
                .get("COMPOSE_PATH_SEPARATOR")
                .filter(|s| !s.is_empty())
                .unwrap_or(":");
            let files = listed
                .split(separator)
                .map(|path| paths::absolute(here, Path::new(path)));
            return Some(files.collect());
        }
        let start = directory.unwrap_or(here);
        if let Some(found) = default_files(start, self.files) {
            return Some(found);
        }
        let message = format!(
            "no Compose file found in {} or its parent directories",
            start.display()
        );
        self.report.add(
            Diagnostic::error(Code::Request, None, message)
                .hint("create a `compose.yaml`, or specify a file with `-f`"),
        );
        None
    }

    /// Returns the name from the request or else from the files; empty if neither has one.
    pub(crate) fn declared_name(
        &mut self,
        documents: &[(PathBuf, Node)],
        found: &Found,
    ) -> Option<String> {
        let given = self
            .request
            .project_name
            .as_deref()
            .filter(|name| !name.is_empty());
        let given = given.map(|name| (name, "the project name"));
        let from_environment = || {
            let name = found
                .environment
                .get(PROJECT_NAME)
                .filter(|name| !name.is_empty())?;
            Some((name, PROJECT_NAME))
        };
        if let Some((name, what)) = given.or_else(from_environment) {
            if is_project_name(name) {
                return Some(name.to_owned());
            }
            let message = format!("{what} cannot be `{name}`");
            let setting = found
                .environment
                .setting(PROJECT_NAME)
                .filter(|_| what == PROJECT_NAME);
            let at = setting.and_then(|setting| setting.origin);
            self.report
                .add(Diagnostic::error(Code::Request, at, message).hint(NAME_HINT));
            return None;
        }
        let from_files = documents.iter().rev().find_map(|(_, document)| {
            let name = self.interpolated_name(document, &found.environment)?;
            (!name.is_empty()).then_some(name)
        });
        from_files.map_or(Some(String::new()), |name| self.valid_name(&name))
    }

    /// Returns the declared name, or else that of the directory.
    pub(crate) fn project_name(
        &mut self,
        documents: &[(PathBuf, Node)],
        found: &Found,
    ) -> Option<String> {
        let directory = found.project_directory.file_name().unwrap_or_default();
        let declared = self.declared_name(documents, found)?;
        match declared.is_empty() {
            true => self.valid_name(&directory.to_string_lossy()),
            false => Some(declared),
        }
    }

    fn valid_name(&mut self, text: &str) -> Option<String> {
        let name = normal_name(text);
        if name.is_empty() {
            let message = "cannot derive a project name from the files or the directory";
            self.report.add(
                Diagnostic::error(Code::Request, None, message)
                    .hint("set a name with `-p` or `name:`"),
            );
            return None;
        }
        Some(name)
    }

    /// Returns the `name:` of a document with its variables replaced. Errors are ignored, because they are reported
    /// later.
    fn interpolated_name(&self, document: &Node, environment: &Environment) -> Option<String> {
        let mut name = document.get("name")?.clone();
        let mut context = Context {
            environment,
            uses: &mut Uses::default(),
            report: &mut Report::default(),
        };
        interpolate(&mut name, None, &AttributePath::TOP, &mut context);
        name.as_str().map(str::to_owned)
    }

    /// Returns the profiles that the caller enabled.
    pub(crate) fn profiles(&self, environment: &Rc<Environment>) -> Vec<String> {
        if !self.request.profiles.is_empty() {
            return self.request.profiles.clone();
        }
        let listed = environment.get("COMPOSE_PROFILES").unwrap_or_default();
        listed
            .split(',')
            .map(|profile| profile.trim().to_owned())
            .collect()
    }
}

/// The rule of [`is_project_name`], as a hint for users.
pub const NAME_HINT: &str =
    "use lower-case letters, digits, `-` and `_`, and start with a letter or digit";

/// Returns whether a name is valid for a project. The rule is that of docker compose for `-p` and
/// `COMPOSE_PROJECT_NAME`.
#[must_use]
pub fn is_project_name(name: &str) -> bool {
    !name.is_empty() && normal_name(name) == name
}

/// Converts a name to lower case and removes characters that a project name cannot contain.
pub(crate) fn normal_name(name: &str) -> String {
    let kept: String = name
        .to_lowercase()
        .chars()
        .filter(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_'))
        .collect();
    kept.trim_start_matches(['-', '_']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::{is_project_name, normal_name};

    #[test]
    fn invalid_characters_are_removed_from_names() {
        for (name, normal) in [
            ("My Dir.v2", "mydirv2"),
            ("_-a", "a"),
            ("a_b-c", "a_b-c"),
            ("!!", ""),
        ] {
            assert_eq!(normal_name(name), normal, "{name}");
            assert_eq!(
                is_project_name(name),
                name == normal && !name.is_empty(),
                "{name}"
            );
        }
        assert!(!is_project_name(""));
    }
}

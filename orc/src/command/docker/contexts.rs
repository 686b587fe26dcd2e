//! The Docker context with which `orc docker link` points the Docker CLI at orc.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use client::failure::{Context, Failure, Outcome};
use client::project::{docker_config, docker_settings, variable};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub(super) const NAME: &str = "orc";
/// The key of [`Before`] in the context's metadata.
const BEFORE_KEY: &str = "orc";
const CURRENT_KEY: &str = "currentContext";

/// What `unlink` restores.
#[derive(Deserialize, Serialize)]
pub(super) struct Before {
    current_context: Option<Value>,
    had_settings: bool,
    /// Whether `orc docker env` was keeping the engine running.
    pub(super) was_api_in_use: bool,
}

/// Returns the name of the context that `docker` uses, unless it is the default.
pub(crate) fn current() -> Option<String> {
    let configured = || Some(docker_settings()[CURRENT_KEY].as_str()?.to_owned());
    let name = variable("DOCKER_CONTEXT").or_else(configured)?;
    Some(name).filter(|name| !matches!(name.as_str(), "" | "default"))
}

/// Returns whether this is the context that orc has created.
pub(crate) fn is_orc(name: &str) -> bool {
    name == NAME && Files::find().is_ok_and(|files| files.before().is_some())
}

/// Creates the context, and makes it the current one.
pub(super) fn switch(socket: &Path, was_api_in_use: bool) -> Outcome {
    let files = Files::find()?;
    let mut settings = files.read_settings()?;
    let previous = settings.insert(CURRENT_KEY.to_owned(), NAME.into());
    let before = match files.before() {
        Some(before) if previous == Some(NAME.into()) => before,
        None if files.context.exists() => {
            let message = format!("Docker already has a context named `{NAME}`");
            let hint = format!("select it with `docker context use {NAME}`, or remove it first");
            return Err(Failure::new(message).hint(hint));
        }
        earlier => Before {
            current_context: previous,
            had_settings: files.settings.exists(),
            was_api_in_use: earlier.map_or(was_api_in_use, |before| before.was_api_in_use),
        },
    };
    let context = json!({
        "Name": NAME,
        "Metadata": {"Description": "Created by `orc docker link`", BEFORE_KEY: before},
        "Endpoints": {"docker": {"Host": format!("unix://{}", socket.display()), "SkipTLSVerify": false}},
    });
    write(&files.context, &context)?;
    write(&files.settings, &settings.into())
}

/// Reverses [`switch`]. Returns `None` if the context does not exist. A context that the user has selected since stays.
pub(super) fn restore() -> Outcome<Option<Before>> {
    let files = Files::find()?;
    let Some(before) = files.before() else {
        return Ok(None);
    };
    let remove =
        |path: &Path| fs::remove_file(path).doing(|| format!("cannot remove `{}`", path.display()));
    let mut settings = files.read_settings()?;
    if settings.get(CURRENT_KEY) == Some(&NAME.into()) {
        match before.current_context.clone() {
            Some(name) => settings.insert(CURRENT_KEY.to_owned(), name),
            None => settings.remove(CURRENT_KEY),
        };
        match settings.is_empty() && !before.had_settings {
            true => remove(&files.settings)?,
            false => write(&files.settings, &settings.into())?,
        }
    }
    remove(&files.context)?;
    for directory in files.context.ancestors().skip(1).take(3) {
        // This fails, as it should, for the directories that hold other contexts.
        let _ = fs::remove_dir(directory);
    }
    Ok(Some(before))
}

struct Files {
    /// Docker's `config.json`.
    settings: PathBuf,
    context: PathBuf,
}

impl Files {
    fn find() -> Outcome<Self> {
        let settings = docker_config().ok_or_else(super::link::no_home)?;
        let directory = settings.with_file_name("contexts/meta");
        let context = directory
            .join(client::api::hex::sha256(NAME.as_bytes()))
            .join("meta.json");
        Ok(Self { settings, context })
    }

    fn before(&self) -> Option<Before> {
        let context: Value = serde_json::from_slice(&fs::read(&self.context).ok()?).ok()?;
        Before::deserialize(&context["Metadata"][BEFORE_KEY]).ok()
    }

    /// Fails for a file that cannot be read, because writing it would drop the user's logins.
    fn read_settings(&self) -> Outcome<Map<String, Value>> {
        let doing = || format!("cannot read `{}`", self.settings.display());
        match fs::read(&self.settings) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Map::new()),
            Ok(text) if text.trim_ascii().is_empty() => Ok(Map::new()),
            text => serde_json::from_slice(&text.doing(doing)?).doing(doing),
        }
    }
}

/// Replaces a file, and keeps its permissions and a link that leads to it.
fn write(path: &Path, content: &Value) -> Outcome {
    let doing = || format!("cannot write `{}`", path.display());
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let mode = fs::metadata(&path).map_or(0o600, |old| old.permissions().mode() & 0o777);
    fs::create_dir_all(path.parent().unwrap_or(&path)).doing(doing)?;
    host_ops::file::replace_with(&path, format!("{content:#}\n").as_bytes(), mode, true)
        .doing(doing)
}

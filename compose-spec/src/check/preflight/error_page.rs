//! Checks that `x-error-page` names a config that the reverse proxy can serve.

use std::io::ErrorKind;
use std::path::Path;

use crate::diagnostic::{Code, Diagnostic};
use crate::limits::ERROR_PAGE_BYTES;
use crate::project::{ERROR_PAGE, Project};
use crate::yaml::node::Node;
use crate::{Files, unknown_name_hint};

/// Returns the error of the page, if it has one. Only the nodes can check an external config.
pub(crate) fn check(
    project: &Project,
    tree: &Node,
    directory: &Path,
    files: &dyn Files,
) -> Option<Diagnostic> {
    project.extensions.0.get(ERROR_PAGE)?;
    let name = project.error_page().unwrap_or_default();
    let Some(config) = project.configs.get(name) else {
        let declared = tree.get("configs").into_iter().flat_map(Node::entries);
        let declared = Vec::from_iter(declared.map(|(key, _)| key));
        let hint = match declared.is_empty() || name.is_empty() || name.contains('/') {
            true => format!("write `{ERROR_PAGE}: page` and `configs: {{page: {{file: FILE}}}}`"),
            false => unknown_name_hint("configs", name, declared),
        };
        let message = format!("`{ERROR_PAGE}` must be the name of a config");
        return Some(
            Diagnostic::error(Code::Value, tree.locate(&[ERROR_PAGE]), message).hint(hint),
        );
    };
    let (key, content) = match &config.file {
        Some(file) => ("file", files.read(&directory.join(file), ERROR_PAGE_BYTES)),
        None => ("content", Ok(config.content.clone()?.into_bytes())),
    };
    let too_large = (
        format!("it is larger than {} KiB", ERROR_PAGE_BYTES >> 10),
        "load large images and fonts from another host",
    );
    let (reason, hint) = match content {
        Ok(bytes) if bytes.len() > ERROR_PAGE_BYTES => too_large,
        Ok(bytes) if bytes.trim_ascii().is_empty() => ("it is empty".to_owned(), "add its HTML"),
        Ok(bytes) if str::from_utf8(&bytes).is_ok() => return None,
        Ok(_) => (
            "it is not UTF-8 text".to_owned(),
            "save it as HTML in UTF-8",
        ),
        Err(error) if error.kind() == ErrorKind::FileTooLarge => too_large,
        Err(error) => (error.to_string(), "check the path of the file"),
    };
    let message = format!("cannot use config `{name}` as the error page: {reason}");
    let place = tree.locate(&["configs", name, key]);
    Some(Diagnostic::error(Code::Value, place, message).hint(hint))
}

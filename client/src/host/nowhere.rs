//! Replaces `here.rs` in a client without an engine.

/// Returns nothing, because no project runs on this host.
pub(crate) fn check_all(_: &compose_spec::Project) -> super::Findings {
    super::Findings::default()
}

/// Returns the name of the user with this id. macOS does not list its users in `/etc/passwd`.
pub(crate) fn user_name(id: rustix::process::Uid) -> String {
    crate::project::variable("USER").unwrap_or_else(|| format!("user {}", id.as_raw()))
}

//! Messages for a host that also has Docker.

use cluster::{ApplyStack, DOCKER_SOCKETS, OWN_SOCKET};

use crate::engine::dirs::Dirs;
use crate::report::Report;

/// Says which services will talk to Docker, and so will not see the containers of orc.
pub(super) fn mention_sockets(dirs: &Dirs, put: &ApplyStack, output: &dyn Report) {
    let services = put
        .spec
        .services
        .iter()
        .filter(|(name, spec)| put.selects(name) && !spec.compose.use_api_socket);
    for (name, spec) in services {
        let mut sources = spec
            .compose
            .volumes
            .iter()
            .filter_map(|mount| mount.source.as_deref());
        if let Some(path) = sources.find(|path| {
            DOCKER_SOCKETS.contains(path)
                && host_ops::file::is_other_socket(path.as_ref(), &dirs.run)
        }) {
            output.note(&format!(
                "`{name}` gets the socket of this host's Docker, with full access to it; to let it see the containers of orc, mount \
                 `{OWN_SOCKET}` in place of `{path}`"
            ));
        }
    }
}

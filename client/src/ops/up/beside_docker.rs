//! Messages for a host that also has Docker.

use cluster::{ApplyStack, DOCKER_SOCKETS, OWN_SOCKET};

use crate::Client;
use crate::docker::daemon::Daemon;
use crate::engine::dirs::Dirs;
use crate::failure::Outcome;
use crate::limits::DOCKER_ANSWER;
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
            output.warning(&format!(
                "`{name}` gets the socket of this host's Docker, and so root access to the host; to let it see the containers of orc, mount \
                 `{OWN_SOCKET}` in place of `{path}`"
            ));
        }
    }
}

/// Warns of new volumes whose names have data in Docker: a database would start empty, and look as if it had lost all.
pub(super) async fn warn_of_volumes(
    client: &mut Client,
    put: &ApplyStack,
    output: &dyn Report,
) -> Outcome {
    let mut own = put
        .spec
        .volumes
        .values()
        .filter(|spec| !spec.compose.external && spec.compose.driver_opts.is_empty())
        .peekable();
    let Some(daemon) = own.peek().and_then(|_| Daemon::find(&client.dirs)) else {
        return Ok(());
    };
    let (api, known) = (
        daemon.api.with_timeout(DOCKER_ANSWER),
        client.resources().await?.volumes,
    );
    for name in own
        .map(|spec| &spec.name)
        .filter(|name| known.iter().all(|view| view.volume.spec.name != **name))
    {
        let volume = match api.inspect_volume(&name.0).await {
            Ok(volume) => volume,
            Err(bollard::errors::Error::DockerResponseServerError { .. }) => continue,
            Err(_) => break,
        };
        // The files of a daemon in a virtual machine cannot be seen from here.
        if !std::fs::read_dir(&volume.mountpoint).is_ok_and(|mut files| files.next().is_none()) {
            output.warning(&format!(
                "volume `{name}` starts empty, but Docker has data under this name; to keep that data, move the project with \
                 `orc import docker`"
            ));
        }
    }
    Ok(())
}

//! Messages for a host that also has Docker.

use std::path::Path;

use cluster::{ApplyStack, DOCKER_SOCKETS, OWN_SOCKET};
use compose_spec::MountKind;

use crate::Client;
use crate::docker::daemon::Daemon;
use crate::engine::dirs::Dirs;
use crate::failure::{Failure, Outcome};
use crate::limits::DOCKER_ANSWER;
use crate::report::Report;

/// Says which services will talk to Docker, and so will not see the containers of orc.
pub(super) fn mention_sockets(dirs: &Dirs, put: &ApplyStack, output: &dyn Report) {
    let services = super::selected_specs(put).filter(|(_, spec)| !spec.compose.use_api_socket);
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

/// Warns if Docker runs the same project. Refuses if both would write to the same files, which destroys a database.
pub(super) async fn check_running_project(
    dirs: &Dirs,
    put: &ApplyStack,
    output: &dyn Report,
) -> Outcome {
    const ADVICE: &str = "`orc import docker` moves it to orc, with its data";
    let Some(daemon) = Daemon::find(dirs) else {
        return Ok(());
    };
    let stack = &put.spec.name;
    let running = daemon.compose_containers(Some(&stack.0), output).await;
    let own = super::selected_specs(put)
        .flat_map(|(_, spec)| &spec.compose.volumes)
        .filter(|mount| mount.kind == MountKind::Bind && !mount.read_only);
    // Sockets and devices are meant to be shared.
    let is_data =
        |path: &&str| std::fs::metadata(path).is_ok_and(|found| found.is_dir() || found.is_file());
    let own = Vec::from_iter(
        own.filter_map(|mount| mount.source.as_deref())
            .filter(is_data),
    );
    let overlap = |a: &str, b: &str| Path::new(a).starts_with(b) || Path::new(b).starts_with(a);
    let theirs = running
        .iter()
        .flat_map(|container| container.mounts.iter().flatten())
        .filter(|mount| mount.rw == Some(true));
    if let Some(path) = theirs
        .filter_map(|mount| mount.source.as_deref())
        .find(|path| own.iter().any(|own| overlap(own, path)))
    {
        let message =
            format!("Docker runs project `{stack}`, and both copies would write to `{path}`");
        return Err(Failure::new(message).hint(daemon.import_or_stop_hint(&stack.0)));
    }
    if !running.is_empty() {
        output.warning(&format!("Docker runs project `{stack}`, too; {ADVICE}"));
    }
    Ok(())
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
    let Some(daemon) = own
        .peek()
        .and_then(|_| client.site().dirs().and_then(Daemon::find))
    else {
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
                "volume `{name}` starts empty, but Docker has data under this name; to keep that data, run `orc down`, and move the project with \
                 `orc import docker --replace`"
            ));
        }
    }
    Ok(())
}

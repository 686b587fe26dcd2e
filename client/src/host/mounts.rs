//! Checks the files and directories of the host that services mount. Docker creates missing ones as directories, even
//! if the service needs a file or a socket.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;

use compose_spec::{Loaded, MountKind, Project, Span};

use super::Findings;
use crate::limits::PATH_CHECK_TIMEOUT;

/// Sockets of container engines, which no service of a stack creates.
const ENGINE_SOCKETS: [&str; 3] = ["docker.sock", "podman.sock", "containerd.sock"];
/// Names of files without an extension.
const FILES: [&str; 16] = [
    "Caddyfile",
    "Dockerfile",
    "Gemfile",
    "Makefile",
    "Procfile",
    "authorized_keys",
    "crontab",
    "group",
    "hosts",
    "known_hosts",
    "localtime",
    "machine-id",
    "passwd",
    "shadow",
    "sudoers",
    "timezone",
];
/// Names of files that begin with a dot; most others are directories.
const DOT_FILES: [&str; 6] = [
    ".env",
    ".gitconfig",
    ".htpasswd",
    ".netrc",
    ".npmrc",
    ".pgpass",
];
/// Ends of names that look like extensions, but are those of directories or of hosts.
const DIRECTORY_ENDS: [&str; 12] = [
    "app", "bundle", "com", "d", "data", "dev", "dir", "git", "io", "local", "net", "org",
];

/// A mount of something on the host.
struct Bind<'a> {
    service: &'a str,
    index: usize,
    source: &'a Path,
    read_only: bool,
    /// A missing directory is created.
    creates: bool,
}

pub(super) fn check(project: &Project, findings: &mut Findings) {
    let all = binds(project);
    for bind in &all {
        let source = bind.source.display();
        let path = ["volumes", &bind.index.to_string(), "source"];
        let name = bind.service;
        if cluster::has_template(&source.to_string()) {
            if std::fs::read_dir(bind.source).is_ok_and(|mut entries| entries.next().is_some()) {
                let message = format!(
                    "service `{name}` would start without the files in `{source}`, because orc now expands this path"
                );
                findings.error(
                    name,
                    &path,
                    message,
                    "rename the directory to the expanded path",
                );
            }
            continue;
        }
        match file_kind(bind.source) {
            FileKind::Directory if is_socket(bind.source) => {
                let message =
                    format!("service `{name}` mounts the socket `{source}`, which is a directory");
                let hint = "remove it with `rmdir`, and start the process that provides the socket";
                findings.error(name, &path, message, hint);
                continue;
            }
            FileKind::Missing => {}
            FileKind::Directory | FileKind::Other => continue,
        }
        if all.iter().any(|other| provides(other, bind)) {
            continue;
        }
        let message =
            format!("service `{name}` mounts `{source}`, which does not exist on this host");
        if is_socket(bind.source) {
            let hint = "start the process that provides the socket, or remove the mount; no directory is created in its place";
            findings.error(name, &path, message + &link_text(bind.source), hint);
        } else if !bind.creates {
            // The engine starts the service once the source is there.
            let hint = "create it, or add `bind: {create_host_path: true}` for an empty directory";
            findings.warning(name, &path, message + &link_text(bind.source), hint);
        } else if looks_like_file(bind.source) {
            let hint = "orc creates a directory there; if you meant a file, stop the service and create the file first";
            findings.warning(name, &path, message, hint);
        }
    }
}

/// Returns the locations of the mounted paths that lie in a directory.
pub(crate) fn mounts_below(loaded: &Loaded, root: &Path) -> Vec<Option<Span>> {
    let all = loaded.project.iter().flat_map(binds);
    all.filter(|bind| bind.source.starts_with(root))
        .map(|bind| {
            let index = bind.index.to_string();
            loaded.place_of(&["services", bind.service, "volumes", &index, "source"])
        })
        .collect()
}

fn binds(project: &Project) -> Vec<Bind<'_>> {
    let services = project
        .services
        .iter()
        .filter(|(_, service)| service.provider.is_none());
    let mounts = services.flat_map(|(name, service)| {
        service
            .volumes
            .iter()
            .enumerate()
            .map(move |(index, mount)| (name.as_str(), index, mount))
    });
    mounts
        // orc provides the socket of Docker's API.
        .filter(|(_, _, mount)| mount.kind == MountKind::Bind && !cluster::mounts_api_socket(mount))
        .filter_map(|(service, index, mount)| {
            Some(Bind {
                service,
                index,
                source: Path::new(mount.source.as_deref()?),
                read_only: mount.read_only,
                creates: mount.creates_source(),
            })
        })
        .collect()
}

/// Returns whether another mount can create the source of this one: it creates a directory below the source, or its
/// service can write to a directory above it.
fn provides(other: &Bind<'_>, bind: &Bind<'_>) -> bool {
    if is_engine_socket(bind.source) {
        return false;
    }
    let below = other.creates && other.source.starts_with(bind.source);
    let above =
        other.service != bind.service && !other.read_only && bind.source.starts_with(other.source);
    let same = other.source == bind.source;
    if same {
        other.creates && !bind.creates
    } else {
        below || above
    }
}

/// The kind of file at a path.
enum FileKind {
    Missing,
    Directory,
    /// Something else, or unknown.
    Other,
}

/// Returns the kind of file at a path. Uses a separate thread, because a network file system without its server may
/// never answer.
fn file_kind(path: &Path) -> FileKind {
    let (answer, answered) = mpsc::channel();
    let path = path.to_owned();
    let check = move || _ = answer.send(fs::metadata(path));
    if thread::Builder::new().spawn(check).is_err() {
        return FileKind::Other;
    }
    match answered.recv_timeout(PATH_CHECK_TIMEOUT) {
        Ok(Ok(found)) if found.is_dir() => FileKind::Directory,
        Ok(Err(error))
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            FileKind::Missing
        }
        _ => FileKind::Other,
    }
}

fn file_name(path: &Path) -> &str {
    path.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}

fn is_engine_socket(path: &Path) -> bool {
    ENGINE_SOCKETS.contains(&file_name(path))
}

fn is_socket(path: &Path) -> bool {
    path.extension()
        .is_some_and(|end| end == "sock" || end == "socket")
}

/// Returns the target of a dangling link, for messages.
fn link_text(path: &Path) -> String {
    let target: Option<PathBuf> = fs::read_link(path).ok();
    target
        .map(|target| format!(": it is a link to `{}`", target.display()))
        .unwrap_or_default()
}

/// Returns whether the name is probably that of a file, because it has an extension or is well known.
fn looks_like_file(path: &Path) -> bool {
    let name = file_name(path);
    if FILES.contains(&name) || DOT_FILES.contains(&name) || name.starts_with(".env.") {
        return true;
    }
    let end = path
        .extension()
        .and_then(|end| end.to_str())
        .unwrap_or_default();
    // `v1.2` and `2024.10` are versions and dates.
    end.starts_with(|c: char| c.is_ascii_alphabetic())
        && end.chars().all(|c| c.is_ascii_alphanumeric())
        && !DIRECTORY_ENDS.contains(&end)
}

#[cfg(test)]
mod tests {
    use compose_spec::{LoadRequest, load};

    use super::*;
    use crate::project::files::DiskFiles;

    /// Returns the diagnostics about `services`, without excerpts, in a directory that contains `data/` and `file`.
    fn findings(services: &str) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::create_dir(root.join("data")).unwrap();
        fs::create_dir(root.join("dir.sock")).unwrap();
        fs::write(root.join("file"), "").unwrap();
        std::os::unix::fs::symlink("nowhere", root.join("link.sock")).unwrap();
        fs::write(
            root.join("compose.yaml"),
            format!("services: {{{services}}}"),
        )
        .unwrap();
        let loaded = load(
            &LoadRequest {
                working_dir: root.clone(),
                ..LoadRequest::default()
            },
            &DiskFiles::default(),
        );
        let found = super::super::here::check(loaded.project.as_ref().unwrap()).place(&loaded);
        let text = |finding: &compose_spec::Diagnostic| {
            let kind = if finding.is_error() {
                "error"
            } else {
                "warning"
            };
            format!(
                "{kind}: {}",
                finding.message.replace(&format!("{}/", root.display()), "")
            )
        };
        found.iter().map(text).collect()
    }

    fn check_mount(mount: &str, expect: &str) {
        let found = findings(&format!("web: {{image: a, volumes: [{mount}]}}")).join("\n");
        let fits = if expect.is_empty() {
            found.is_empty()
        } else {
            found.contains(expect)
        };
        assert!(fits, "{mount}: {found}");
    }

    #[test]
    fn missing_sources_are_reported_by_what_they_look_like() {
        const MISSING: &str = "which does not exist on this host";
        check_mount("'./data:/d'", "");
        check_mount("'./file:/d'", "");
        check_mount("'./new:/d'", "");
        check_mount("'./conf.d:/d'", "");
        check_mount("'./v1.2:/d'", "");
        check_mount(
            "'./app.sock:/d'",
            &format!("error: service `web` mounts `app.sock`, {MISSING}"),
        );
        check_mount(
            "'/no/such/docker.sock:/d:ro'",
            "error: service `web` mounts `/no/such/docker.sock`",
        );
        check_mount(
            "'./link.sock:/d'",
            "which does not exist on this host: it is a link to `nowhere`",
        );
        check_mount(
            "'./dir.sock:/d'",
            "error: service `web` mounts the socket `dir.sock`, which is a directory",
        );
        for file in [
            "nginx.conf",
            "config.yml",
            "sub/.env",
            ".env.local",
            "Caddyfile",
            "key.pem",
            "data.json",
        ] {
            check_mount(
                &format!("'./{file}:/d'"),
                &format!("warning: service `web` mounts `{file}`, {MISSING}"),
            );
        }
        check_mount("{type: bind, source: ./new, target: /d}", "");
        check_mount(
            "{type: bind, source: ./new, target: /d, bind: {create_host_path: true}}",
            "",
        );
        check_mount(
            "{type: bind, source: ./new, target: /d, bind: {create_host_path: false}}",
            "warning:",
        );
    }

    #[test]
    fn a_source_that_another_service_provides_is_not_missing() {
        let db = "db: {image: a, volumes: ['./run:/run/db']}";
        let web = "web: {image: a, volumes: ['./run/db.sock:/db.sock']}";
        assert!(findings(&format!("{db}, {web}")).is_empty());
        let long = "web: {image: a, volumes: [{type: bind, source: ./run, target: /r}]}";
        assert!(findings(&format!("{db}, {long}")).is_empty());
        let read_only = "db: {image: a, volumes: ['./run:/run/db:ro']}";
        assert_eq!(findings(&format!("{read_only}, {web}")).len(), 1);
        let host = "agent: {image: a, volumes: ['/no/such:/host']}";
        let proxy = "proxy: {image: a, volumes: ['/no/such/docker.sock:/s']}";
        assert_eq!(
            findings(&format!("{host}, {proxy}")).len(),
            1,
            "services do not create an engine's socket"
        );
    }
}

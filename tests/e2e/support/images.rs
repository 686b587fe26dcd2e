//! A registry on the loopback address of a machine. It serves images of real programs, which
//! `tests/images/build` creates.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use serde_json::Value;

/// The exit code of the script if its packages are unavailable.
const UNAVAILABLE: i32 = 75;

/// Returns whether this run includes the slow tests. Only those may use the network.
pub(super) fn may_download() -> bool {
    std::env::args().any(|word| word == "--ignored" || word == "--include-ignored")
}

/// Keeps downloads out of the default tests, even on a machine that has the files already.
pub(super) fn assert_may_download() {
    assert!(
        may_download(),
        "this scenario downloads tools or images; mark it with `#[ignore = \"downloads ...\"]`"
    );
}

/// Returns the directory with the images, and creates them on the first call.
pub(super) fn directory() -> &'static Path {
    static DIRECTORY: OnceLock<Option<PathBuf>> = OnceLock::new();
    skip::unless_installed(&["python3"]);
    let directory = DIRECTORY.get_or_init(|| {
        let mut script = Command::new("python3");
        script.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/images/build"));
        create(script, "images")
    });
    directory
        .as_deref()
        .unwrap_or_else(|| skip::needs("Debian's packages, for images of real programs"))
}

/// Returns an OCI layout with one of the images that are created only by name.
pub(crate) fn image_layout(name: &str) -> PathBuf {
    let mut script = Command::new("sh");
    script.args(["-c", &format!(r#"exec python3 "$0" "$1" {name}"#)]);
    script.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/images/build"));
    create(script, &format!("{name}-image"))
        .unwrap_or_else(|| skip::needs("Debian's packages, for images of real programs"))
}

/// Runs a script that fills a directory among the build's files. Returns the path that it prints.
pub(super) fn create(mut script: Command, directory: &str) -> Option<PathBuf> {
    assert_may_download();
    script.arg(Path::new(env!("CARGO_TARGET_TMPDIR")).join(directory));
    script.envs(skip::proxy_settings());
    let output = script.output().expect("the script runs");
    match output.status.code() {
        Some(0) => Some(String::from_utf8_lossy(&output.stdout).trim_end().into()),
        Some(UNAVAILABLE) => None,
        _ => panic!(
            "{script:?} failed: {}",
            String::from_utf8_lossy(&output.stderr)
        ),
    }
}

/// Serves the images until the test process exits.
pub(super) fn serve(listener: TcpListener, images: &'static Path) {
    let index = fs::read(images.join("index.json")).expect("the layout has an index");
    let index: Value = serde_json::from_slice(&index).expect("the index is JSON");
    let names = index["manifests"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|manifest| {
            let name = manifest["annotations"]["org.opencontainers.image.ref.name"].as_str()?;
            let (repository, tag) = name.split_once(':')?;
            let library = if repository.contains('/') {
                ""
            } else {
                "library/"
            };
            let digest = manifest["digest"].as_str()?.to_owned();
            Some((format!("/v2/{library}{repository}/manifests/{tag}"), digest))
        });
    let names: BTreeMap<String, String> = names.collect();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let names = names.clone();
            // The client may close the connection at any time.
            std::thread::spawn(move || answer(stream, images, &names));
        }
    });
}

fn answer(
    mut stream: TcpStream,
    images: &Path,
    names: &BTreeMap<String, String>,
) -> io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let request = lines.next().unwrap_or_else(|| Ok(String::new()))?;
    for line in lines {
        if line?.is_empty() {
            break;
        }
    }
    let mut words = request.split(' ');
    let (method, path) = (
        words.next().unwrap_or_default(),
        words.next().unwrap_or_default(),
    );
    if path == "/v2/" {
        return write!(
            stream,
            "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{{}}"
        );
    }
    let digest = names.get(path).map_or_else(
        || path.rsplit('/').next().unwrap_or_default(),
        String::as_str,
    );
    let hex = digest
        .strip_prefix("sha256:")
        .filter(|hex| hex.bytes().all(|b| b.is_ascii_alphanumeric()));
    let Some(mut blob) =
        hex.and_then(|hex| fs::File::open(images.join("blobs/sha256").join(hex)).ok())
    else {
        return write!(
            stream,
            "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
        );
    };
    let length = blob.metadata()?.len();
    write!(
        stream,
        "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nDocker-Content-Digest: {digest}\r\nConnection: close\r\n\r\n"
    )?;
    if method == "GET" {
        io::copy(&mut blob, &mut stream)?;
    }
    Ok(())
}

/// Returns the directory with the programs of packages from conda-forge.
pub(crate) fn conda(packages: &[&str]) -> PathBuf {
    let mut script = Command::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/e2e/support/install-conda"
    ));
    script.args(packages);
    create(script, packages[0])
        .unwrap_or_else(|| skip::needs(&format!("`{}` from conda-forge", packages[0])))
}

/// Returns the script of axe-core.
pub(crate) fn axe() -> String {
    let script = Command::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/e2e/support/install-axe"
    ));
    let path = create(script, "axe").unwrap_or_else(|| skip::needs("axe-core from npm"));
    fs::read_to_string(path).expect("the script was downloaded")
}

/// Returns the directory with this distribution's `rsyslogd` and `syslog-ng`.
pub(crate) fn syslog_servers() -> PathBuf {
    let script = Command::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/e2e/support/install-syslog"
    ));
    create(script, "syslog").unwrap_or_else(|| skip::needs("rsyslog and syslog-ng from apt"))
}

impl super::Machine {
    /// Writes the context `box`, whose image has a shell, `vi` and the other tools of BusyBox.
    pub(crate) fn with_box(&self) -> &Self {
        if self
            .shell("mkdir box && cp /bin/busybox box && ! ldd box/busybox")
            .code
            != 0
        {
            skip::needs("a static `busybox`");
        }
        self.file("box/Dockerfile", "FROM scratch\nCOPY busybox /bin/\nRUN [\"busybox\", \"--install\", \"-s\", \"/bin\"]\n")
    }
}

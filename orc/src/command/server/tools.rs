//! Installs the programs that GitOps and backups call.

use std::io::Read;

use client::cluster::limits::OLDEST_RESTIC;
use client::failure::{Context, Failure, Outcome};

use super::binary::{Binaries, Binary};
use super::host::Host;
use super::progress::Progress;
use super::staging;
use crate::limits::SERVER_BINARY_BYTES;

/// The packages of several current distributions are too old, so this release is downloaded.
const RESTIC: &str = "0.19.1";
const RESTIC_RELEASES: &str = "https://github.com/restic/restic/releases/download";
/// Each architecture as `uname -m` and as restic name it, with the SHA-256 checksum of its download.
const RESTIC_DOWNLOADS: [(&str, &str, &str); 2] = [
    (
        "x86_64",
        "amd64",
        "f415415624dcc452f2a02b8c33641791a8c6d6d3b65bbb3543fcf9a25151585c",
    ),
    (
        "aarch64",
        "arm64",
        "a5f64aaab53d51e311fa3829124c5b703f2d14cf187d8640b6be3b2b49376465",
    ),
];
const STAGED_RESTIC: &str = "/usr/local/bin/.restic-new";

const INSTALL_GIT: &str = r#"has() { command -v "$1" >/dev/null; }
if has apt-get; then
    export DEBIAN_FRONTEND=noninteractive
    apt-get -qq update || true
    apt-get -qq -o DPkg::Lock::Timeout=300 install --yes --no-install-recommends git ca-certificates
elif has dnf; then dnf --quiet --assumeyes install git-core
elif has zypper; then zypper --quiet --non-interactive install git-core
elif has apk; then apk add --quiet git
elif has pacman; then pacman --sync --needed --noconfirm git
else echo "it has no known package manager" && exit 1
fi"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tool {
    Git,
    Restic,
}

impl Tool {
    /// Returns the tools that a host lacks.
    pub(super) fn missing_on(host: &Host) -> Vec<Self> {
        let lacks_git = (!host.has("has_git")).then_some(Self::Git);
        let lacks_restic = (!is_suitable_restic(host.fact("restic"))).then_some(Self::Restic);
        lacks_git.into_iter().chain(lacks_restic).collect()
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Git => "git",
            Self::Restic => "restic",
        }
    }

    /// Returns the warning about a host that stays without this tool.
    pub(super) fn warning(self, hosts: &str) -> String {
        let [major, minor] = OLDEST_RESTIC;
        match self {
            Self::Git => format!("GitOps needs git on {hosts}"),
            Self::Restic => format!("backups need restic {major}.{minor} or later on {hosts}"),
        }
    }
}

fn is_suitable_restic(version: &str) -> bool {
    let numbers = version
        .split('.')
        .map_while(|part| part.parse::<u32>().ok());
    numbers.ge(OLDEST_RESTIC)
}

/// Installs the missing tools, and returns a warning for each failure. The hosts work without them.
pub(super) async fn install_all(
    hosts: &[Host],
    mut restics: Binaries,
    progress: &Progress,
) -> Vec<String> {
    let (mut warnings, mut download_failure) = (Vec::new(), None);
    for host in hosts {
        for tool in Tool::missing_on(host) {
            progress.working(host, &format!("installing {}", tool.name()));
            if tool == Tool::Restic && restics.find(host).is_none() && download_failure.is_none() {
                match download_restic(host.fact("architecture")).await {
                    Ok(binary) => restics.add(binary),
                    Err(failure) => download_failure = Some(failure.in_one_line()),
                }
            }
            let result = match (tool, restics.find(host)) {
                (Tool::Git, _) => host.run_as_root(INSTALL_GIT, &[]).map(drop),
                (Tool::Restic, Some(binary)) => install_restic(host, binary),
                (Tool::Restic, None) => {
                    Err(Failure::new(download_failure.clone().unwrap_or_default())
                        .hint("pass a binary with `--restic`"))
                }
            };
            let warning = |failure: Failure| {
                format!("{}: {}", tool.warning(host.name()), failure.in_one_line())
            };
            warnings.extend(result.err().map(warning));
        }
        progress.working(host, "waiting");
    }
    warnings
}

fn install_restic(host: &Host, binary: &Binary) -> Outcome {
    staging::place(host, binary, STAGED_RESTIC)?;
    let version = host.run_as_root(r#""$1" version | cut -d ' ' -f 2"#, &[STAGED_RESTIC])?;
    if !is_suitable_restic(&version) {
        host.run_as_root(r#"rm "$1""#, &[STAGED_RESTIC])?;
        return Err(Failure::new(format!("the binary has version `{version}`")));
    }
    host.run_as_root(r#"mv "$1" "${1%/*}/restic""#, &[STAGED_RESTIC])
        .map(drop)
}

async fn download_restic(architecture: &str) -> Outcome<Binary> {
    let found = RESTIC_DOWNLOADS
        .iter()
        .find(|(name, ..)| *name == architecture);
    let (_, name, checksum) =
        found.ok_or_else(|| Failure::new(format!("orc knows no restic for {architecture}")))?;
    let url = format!("{RESTIC_RELEASES}/v{RESTIC}/restic_{RESTIC}_linux_{name}.bz2");
    Binary::new(download(&url, checksum).await?)
}

/// Returns the content of a bzip2 file, which is unpacked only if it has this checksum.
async fn download(url: &str, checksum: &str) -> Outcome<Vec<u8>> {
    let doing = || format!("cannot download `{url}`");
    let file = tempfile::NamedTempFile::new().doing(doing)?;
    let downloaded = images::download(url, None, file.path()).await;
    let downloaded = downloaded.map_err(|error| Failure::new(images::chain(&error)))?;
    if downloaded.is_none_or(|file| file.digest.hex() != checksum) {
        return Err(Failure::new(format!(
            "`{url}` does not have the expected checksum"
        )));
    }
    let mut bytes = Vec::new();
    let unpacked = bzip2::read::MultiBzDecoder::new(file.reopen().doing(doing)?);
    unpacked
        .take(SERVER_BINARY_BYTES as u64)
        .read_to_end(&mut bytes)
        .doing(doing)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};

    use super::*;

    #[tokio::test]
    async fn a_download_counts_only_with_its_checksum() {
        let mut packed = Vec::new();
        let mut encoder = bzip2::read::BzEncoder::new(&b"program"[..], bzip2::Compression::fast());
        encoder.read_to_end(&mut packed).unwrap();
        let checksum = client::api::hex::sha256(&packed);
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/restic.bz2", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                lines.find(String::is_empty).unwrap();
                write!(
                    stream,
                    "HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n",
                    packed.len()
                )
                .unwrap();
                stream.write_all(&packed).unwrap();
            }
        });
        assert_eq!(download(&url, &checksum).await.unwrap(), b"program");
        let refusal = download(&url, &"0".repeat(64))
            .await
            .unwrap_err()
            .in_one_line();
        assert!(refusal.contains("expected checksum"), "{refusal}");
    }

    #[test]
    fn the_downloaded_restic_is_suitable_and_older_ones_are_not() {
        let versions = [RESTIC, "0.17.0", "1.0.0-dev", "0.16.4", "0.9.6", ""];
        assert_eq!(
            versions.map(is_suitable_restic),
            [true, true, true, false, false, false]
        );
    }
}

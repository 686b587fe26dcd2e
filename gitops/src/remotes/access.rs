//! Gives `git` access to a server. Credentials reach it through private files and its environment, never as arguments.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use client::source::Remote;
use client::source::ssh::{INSTALL_HINT, fingerprint};
use cluster::SourceCredentials;
use tempfile::TempDir;
use tokio::sync::Semaphore;

use super::error::{CheckError, SET};
use super::program;
use crate::limits::{CALLS_PER_SERVER, LIST_TIMEOUT};
use crate::snapshot::temporary_directory;

/// Local copies are temporary, so they need neither maintenance nor durable writes.
const GIT_CONFIG: &str = "\
[safe]\ndirectory = *
[core]\nfsync = none
[maintenance]\nauto = false
[fetch]\nunpackLimit = 1
[http]\nlowSpeedLimit = 1\nlowSpeedTime = 30
";
/// `printf` is part of the shell, so the token does not become an argument of a process.
const HELPER: &str = r#"!f() { printf 'username=%s\npassword=%s\n' "$ORC_USER" "$ORC_TOKEN"; }; f"#;
/// A key exchange costs ten times as much as a check, so checks share a connection.
const SSH_CONFIG: &str = "\
BatchMode yes
IdentitiesOnly yes
StrictHostKeyChecking yes
UpdateHostKeys no
CheckHostIP no
HostKeyAlias server
GlobalKnownHostsFile /dev/null
ConnectTimeout 30
ServerAliveInterval 10
ControlMaster auto
ControlPersist 150
";
/// The socket of the shared connection.
const SOCKET: &str = "s";
/// Forges ignore the user of a token, but require one.
const DEFAULT_USER: &str = "git";
/// Where distributions keep the certificate authorities that Git trusts by default.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The means to call one server with one set of credentials. Dropping them closes the shared connection.
pub(super) struct Access {
    directory: TempDir,
    environment: Vec<(&'static str, OsString)>,
    credentials: SourceCredentials,
    turns: Semaphore,
}

impl Access {
    /// Writes the configuration for a server below the run directory.
    pub(super) async fn new(
        run: &Path,
        remote: Remote<'_>,
        credentials: &SourceCredentials,
        sources: &crate::Sources,
    ) -> io::Result<Self> {
        let mut access = Self {
            directory: temporary_directory(run)?,
            environment: Vec::new(),
            credentials: credentials.clone(),
            turns: Semaphore::new(CALLS_PER_SERVER),
        };
        access.set("GIT_CONFIG_GLOBAL", access.write("config", GIT_CONFIG)?);
        match remote {
            Remote::Http { origin, .. } => {
                // A redirect must not end the encryption.
                let is_encrypted = origin.starts_with("https:");
                access.set(
                    "GIT_ALLOW_PROTOCOL",
                    if is_encrypted { "https" } else { "http:https" },
                );
                match content(sources, &credentials.ca).await? {
                    Some(ca) => access.set("GIT_SSL_CAINFO", access.write("ca", &ca)?),
                    None => access.use_engine_certificates()?,
                }
                if let Some(token) = content(sources, &credentials.token).await? {
                    access.use_token(origin, token);
                }
            }
            Remote::Ssh { .. } => access.use_key(
                &content(sources, &credentials.key)
                    .await?
                    .unwrap_or_default(),
            )?,
            Remote::Repository(_) | Remote::Directory(_) => {
                access.set("GIT_ALLOW_PROTOCOL", "file")
            }
        }
        Ok(access)
    }

    /// Adds the certificate authorities in the engine's environment, which libcurl may ignore, to the system's.
    fn use_engine_certificates(&mut self) -> io::Result<()> {
        let variable = |name| std::env::var_os(name).unwrap_or_default();
        let own = fs::read(variable("SSL_CERT_FILE")).ok();
        // With GnuTLS, libcurl takes only one directory.
        let directories = variable("SSL_CERT_DIR");
        match std::env::split_paths(&directories).find(|path| path.is_dir()) {
            Some(directory) => self.set("GIT_SSL_CAPATH", directory),
            None if own.is_none() => return Ok(()),
            None => {}
        }
        // Each of Git's variables replaces a default, which may be its only source of public authorities.
        let system = SYSTEM_BUNDLES.iter().find_map(|path| fs::read(path).ok());
        let bundle = Vec::from_iter(system.into_iter().chain(own)).join(&b'\n');
        if !bundle.is_empty() {
            let file = self.write("ca", &String::from_utf8_lossy(&bundle))?;
            self.set("GIT_SSL_CAINFO", file);
        }
        Ok(())
    }

    /// Offers the token only to this server, even if it redirects to another.
    fn use_token(&mut self, origin: &str, token: String) {
        self.set("GIT_CONFIG_COUNT", "2");
        self.set("GIT_CONFIG_KEY_0", format!("credential.{origin}.helper"));
        self.set("GIT_CONFIG_VALUE_0", HELPER);
        // Saves the request that the server would refuse. Versions before 2.46 ignore it.
        self.set("GIT_CONFIG_KEY_1", "http.proactiveAuth");
        self.set("GIT_CONFIG_VALUE_1", "basic");
        self.set(
            "ORC_USER",
            self.credentials
                .user
                .clone()
                .unwrap_or(DEFAULT_USER.to_owned()),
        );
        self.set("ORC_TOKEN", token);
    }

    fn use_key(&mut self, key: &str) -> io::Result<()> {
        let host_key = self.credentials.host_key.as_deref().unwrap_or_default();
        let paths = [
            ("IdentityFile", self.write("key", key)?),
            (
                "UserKnownHostsFile",
                self.write("known_hosts", &format!("server {host_key}\n"))?,
            ),
            ("ControlPath", self.directory.path().join(SOCKET)),
        ];
        let lines = paths.map(|(option, path)| format!("{option} {path:?}\n").replace('%', "%%"));
        self.set(
            "ORC_SSH_CONFIG",
            self.write("ssh_config", &(lines.concat() + SSH_CONFIG))?,
        );
        self.set("GIT_SSH_COMMAND", r#"exec ssh -F "$ORC_SSH_CONFIG""#);
        self.set("GIT_SSH_VARIANT", "ssh");
        self.set("GIT_ALLOW_PROTOCOL", "ssh");
        Ok(())
    }

    fn set(&mut self, name: &'static str, value: impl Into<OsString>) {
        self.environment.push((name, value.into()));
    }

    fn write(&self, name: &str, content: &str) -> io::Result<PathBuf> {
        let path = self.directory.path().join(name);
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)?;
        file.write_all(content.as_bytes()).map(|()| path)
    }

    /// Lists the branches and tags of a repository. Version 0 of the protocol needs a single request for that.
    pub(super) async fn list(&self, url: &str) -> Result<String, CheckError> {
        let args = [
            "-c",
            "protocol.version=0",
            "ls-remote",
            "--symref",
            "--",
            url,
            "HEAD",
            "refs/heads/*",
            "refs/tags/*",
        ];
        self.run(self.directory.path(), &args, LIST_TIMEOUT).await
    }

    /// Checks that a repository answers in time.
    pub(super) async fn probe(&self, url: &str, timeout: Duration) -> Result<(), CheckError> {
        let args = ["ls-remote", "--", url, "HEAD"];
        self.run(self.directory.path(), &args, timeout)
            .await
            .map(drop)
    }

    /// Runs `git` in a directory.
    pub(super) async fn run(
        &self,
        directory: &Path,
        args: &[&str],
        timeout: Duration,
    ) -> Result<String, CheckError> {
        let _turn = self.turns.acquire().await;
        let mut command = program::git(directory, args);
        command.envs(self.environment.iter().cloned());
        program::run(command, timeout, |messages| {
            explain(messages, &self.credentials)
        })
        .await
    }
}

impl Drop for Access {
    fn drop(&mut self) {
        disconnect(self.directory.path());
    }
}

async fn content(sources: &crate::Sources, digest: &Option<String>) -> io::Result<Option<String>> {
    let Some(digest) = digest else {
        return Ok(None);
    };
    let bytes = sources.blob(digest).await;
    let bytes = bytes.map_err(|status| {
        io::Error::other(format!("cannot read the credentials: {}", status.message()))
    })?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Closes the connections that a killed engine has left in a directory, and removes its files.
pub(super) fn remove_leftovers(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        disconnect(&entry.path());
        if let Err(error) = fs::remove_dir_all(entry.path()) {
            tracing::warn!("cannot remove `{}`: {error}", entry.path().display());
        }
    }
}

fn disconnect(directory: &Path) {
    if directory.join(SOCKET).exists() {
        let args = ["-F", "/dev/null", "-S", SOCKET, "-O", "exit", "server"];
        // An unused connection also closes by itself.
        let _ = Command::new("ssh")
            .args(args)
            .current_dir(directory)
            .output();
    }
}

/// Names the credential that a failed call is about.
fn explain(messages: &str, credentials: &SourceCredentials) -> CheckError {
    let says = |texts: &[&str]| texts.iter().any(|text| messages.contains(text));
    let error = CheckError::of_server(program::cause(messages));
    if says(&["ssh: not found"]) {
        CheckError::new("`ssh` is not installed").hint(INSTALL_HINT)
    } else if let Some(known) = &credentials.host_key
        && says(&["Host key verification failed"])
        && let Some(new) = messages
            .split([' ', '.', '\n'])
            .find(|word| word.starts_with("SHA256:"))
    {
        let new = program::printable(new);
        CheckError::of_server(format!(
            "the host key has changed from {} to {new}",
            fingerprint(known)
        ))
        .hint(format!(
            "if the server's operator confirms the new key, run `{SET} --host-key {new}`"
        ))
    } else if let Some(key) = &credentials.public_key
        && says(&["Permission denied ("])
    {
        CheckError::of_server(format!("the server rejects the key {}", fingerprint(key)))
            .hint(format!("add it to the repository as a deploy key: {key}"))
    } else if says(&[
        "Authentication failed",
        "could not read Username",
        "returned error: 403",
    ]) {
        let user = credentials.user.as_deref().unwrap_or(DEFAULT_USER);
        let message = match credentials.token {
            Some(_) => format!("the server rejects the token of user `{user}`"),
            None => "the server requires credentials".to_owned(),
        };
        CheckError::of_server(message)
            .hint("pass `--user NAME --token-file FILE` to `orc git add` or `orc git set`")
    } else if says(&["dumb http transport"]) {
        error.hint("use an SSH URL, or serve the repository with `git http-backend`")
    } else if says(&["certificate", "verification failed"]) && credentials.host_key.is_none() {
        error.hint("for a private certificate authority, pass its certificate with `--ca FILE`")
    } else {
        error
    }
}

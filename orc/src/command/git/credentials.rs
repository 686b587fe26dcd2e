//! The flags for the credentials of a source.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use client::Client;
use client::api::limits::MAX_BLOB_BYTES;
use client::cluster::SourceCredentials;
use client::failure::{Context, Failure, Outcome};
use client::source::{Remote, ssh};

use crate::input::read_text;
use crate::output::{Output, raw};
use crate::terminal;

/// The user and the password that a URL contained.
type Login = (Option<String>, Option<String>);

/// The flags for the credentials of a source.
#[derive(Debug, clap::Args)]
pub(super) struct Credentials {
    /// Read the HTTPS token or password from this file; `-` reads standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Username for the HTTPS token [default: git]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Trust the CA certificates in this file for HTTPS
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Read the SSH private key from this file
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Generate an SSH deploy key and print its public key
    #[arg(long, conflicts_with = "key")]
    pub(super) new_key: bool,
    /// Trust the SSH host key with this fingerprint without asking
    #[arg(long, value_name = "FINGERPRINT")]
    host_key: Option<String>,
    /// Decrypt SOPS-encrypted files with the age keys in this file
    ///
    /// Pass `''` to remove the stored keys.
    #[arg(long, value_name = "FILE")]
    age_key: Option<String>,
    /// Only deploy commits or tags signed by one of the SSH keys in this file
    ///
    /// Pass `''` to stop requiring signatures.
    #[arg(long, value_name = "FILE")]
    signers: Option<String>,
}

impl Credentials {
    /// Stores the credentials that the flags and the URL name, and keeps the others.
    pub(super) async fn apply(
        &self,
        remote: Remote<'_>,
        login: Login,
        stored: &mut SourceCredentials,
        client: &mut Client,
    ) -> Outcome {
        type Parse = fn(&str) -> Result<String, String>;
        let files = [
            (&self.age_key, &mut stored.age_key, age_keys as Parse),
            (&self.signers, &mut stored.signers, allowed_signers),
        ];
        for (path, digest, parse) in files {
            match path.as_deref() {
                None => {}
                Some("") => *digest = None,
                Some(path) => {
                    let text = parse(&read_secret(path.as_ref())?).map_err(|problem| {
                        Failure::new(format!("cannot use `{path}`: {problem}"))
                    })?;
                    *digest = Some(client.put_blob(text.as_bytes()).await?);
                }
            }
        }
        if matches!(remote, Remote::Directory(_)) && stored.signers.is_some() {
            return Err(Failure::new(
                "cannot use `--signers`: a plain directory has no commits",
            ));
        }
        let for_https = self.token_file.is_some() || self.user.is_some() || self.ca.is_some();
        let for_ssh = self.key.is_some() || self.new_key || self.host_key.is_some();
        match remote {
            Remote::Http { .. } if !for_ssh => self.apply_https(login, stored, client).await,
            Remote::Ssh { host, port, .. } if !for_https => self.apply_ssh(host, port, stored, client).await,
            _ if for_https || for_ssh => Err(Failure::new("cannot use these credentials with this kind of source")
                .hint("https takes `--token-file`, `--user` and `--ca`; ssh takes `--key`, `--new-key` and `--host-key`")),
            _ => Ok(()),
        }
    }

    async fn apply_https(
        &self,
        (mut user, password): Login,
        stored: &mut SourceCredentials,
        client: &mut Client,
    ) -> Outcome {
        let token = self.token_file.as_deref().map(read_secret).transpose()?;
        // In `https://TOKEN@host`, the token takes the place of the user.
        let token = token.or(password).or_else(|| user.take());
        stored.user = self.user.clone().or(user).or(stored.user.take());
        if token
            .iter()
            .chain(&stored.user)
            .any(|text| text.contains(char::is_control))
        {
            return Err(Failure::new(
                "cannot use the token: the token and its user must be one line each",
            ));
        }
        if let Some(path) = &self.ca {
            stored.ca = Some(
                client
                    .put_blob((read_secret(path)? + "\n").as_bytes())
                    .await?,
            );
        }
        if let Some(token) = token {
            stored.token = Some(client.put_blob(token.as_bytes()).await?);
        }
        Ok(())
    }

    async fn apply_ssh(
        &self,
        host: &str,
        port: u16,
        stored: &mut SourceCredentials,
        client: &mut Client,
    ) -> Outcome {
        let key = match &self.key {
            Some(path) => Some(read_secret(path)? + "\n"),
            None if self.new_key => Some(ssh::new_key()?),
            None if stored.key.is_some() => None,
            None => {
                return Err(
                    Failure::new(format!("cannot log in to `{host}` without a key")).hint(
                        "`--new-key` creates a deploy key; `--key FILE` uses an existing key",
                    ),
                );
            }
        };
        if self.host_key.is_some() || stored.host_key.is_none() {
            stored.host_key = Some(self.trusted_host_key(host, port)?);
        }
        if let Some(key) = key {
            stored.public_key = Some(ssh::public_key(&key)?);
            stored.key = Some(client.put_blob(key.as_bytes()).await?);
        }
        Ok(())
    }

    /// Returns the key of the server that the flag names, or that the user confirms.
    fn trusted_host_key(&self, host: &str, port: u16) -> Outcome<String> {
        let mut keys = ssh::host_keys(host, port)?;
        let found = ssh::fingerprint(&keys[0]);
        let refusal = |cause: String| Failure::new(format!("cannot trust `{host}`: {cause}"));
        if let Some(expected) = &self.host_key {
            let key = keys
                .into_iter()
                .find(|key| ssh::fingerprint(key) == *expected);
            return key.ok_or_else(|| refusal(format!("its host key is {found}, not {expected}")));
        }
        if io::stdin().is_terminal()
            && terminal::ask(&format!("The host key of `{host}` is {found}. Trust it?"))
        {
            return Ok(keys.swap_remove(0));
        }
        Err(
            refusal("its host key is not confirmed".to_owned()).hint(format!(
                "if the server's operator publishes the same fingerprint, pass `--host-key {found}`"
            )),
        )
    }
}

/// Converts each line of a file that is not a comment. `convert` returns `None` for one that is not what `expected` says.
fn convert_lines(
    text: &str,
    expected: &str,
    convert: impl Fn(&str) -> Option<String>,
) -> Result<String, String> {
    let mut all = String::new();
    for (line, number) in text
        .lines()
        .map(str::trim)
        .zip(1..)
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
    {
        all += &(convert(line).ok_or_else(|| format!("line {number} is not {expected}"))? + "\n");
    }
    Some(all)
        .filter(|all| !all.is_empty())
        .ok_or_else(|| "it has no key".to_owned())
}

fn age_keys(text: &str) -> Result<String, String> {
    convert_lines(text, "a secret key from `age-keygen`", |line| {
        line.starts_with("AGE-SECRET-KEY-").then(|| line.to_owned())
    })
}

/// Accepts the allowed signers of `ssh-keygen`, and public keys without a name.
fn allowed_signers(text: &str) -> Result<String, String> {
    convert_lines(
        text,
        "an SSH public key, such as `ssh-ed25519 AAAA...`",
        |line| match line
            .split_whitespace()
            .position(|word| word.starts_with("AAAA"))?
        {
            0 => None,
            1 => Some(format!("signer {line}")),
            _ => Some(line.to_owned()),
        },
    )
}

/// Prints the public half of a new key. Returns whether the user has added it to the repository.
pub(super) fn hand_over_key(source: &str, stored: &SourceCredentials, output: &Output) -> bool {
    output.line(stored.public_key.as_deref().unwrap_or_default());
    if !io::stdin().is_terminal() {
        output.note(&format!("add this key to the repository as a read-only deploy key, then run `orc git sync {source}`"));
        return false;
    }
    raw::stderr("Add this key to the repository as a read-only deploy key, then press Enter. ");
    io::stdin().read_line(&mut String::new()).is_ok()
}

/// Returns the text of a file or of stdin, without the final line break.
pub(super) fn read_secret(path: &Path) -> Outcome<String> {
    let limit = MAX_BLOB_BYTES as u64 + 1;
    let doing = || format!("cannot read `{}`", path.display());
    match read_text(path, limit).doing(doing)?.trim_end() {
        "" => Err(Failure::new(format!(
            "cannot use `{}`: it is empty",
            path.display()
        ))),
        text => Ok(text.to_owned()),
    }
}

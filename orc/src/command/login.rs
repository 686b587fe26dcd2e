//! `orc login` and `orc logout`: manage credentials for registries.

use std::io::{BufRead, IsTerminal};
use std::path::Path;

use client::api::limits::MAX_BLOB_BYTES;
use client::api::node::{LoginReply, LoginRequest};
use client::failure::{Context, Failure, Outcome};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::global::Global;
use crate::output::{Output, raw};
use crate::project;

/// Flags of `orc login`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    credentials: CredentialFlags,
    /// Not supported, because other users could see the password
    #[arg(short, long, hide = true)]
    password: Option<String>,

    /// Registry to log in to, such as `registry.example:5000` [default: Docker Hub]
    registry: Option<String>,
}

/// Flags that `orc login` and `orc registry add` have in common.
#[derive(Debug, clap::Args)]
pub(super) struct CredentialFlags {
    /// Username
    #[arg(short, long, value_name = "NAME")]
    username: Option<String>,

    /// Read the password from standard input
    #[arg(long)]
    password_stdin: bool,
}

/// Flags of `orc logout`.
#[derive(Debug, clap::Args)]
pub(crate) struct LogoutArgs {
    /// Registry to log out of [default: Docker Hub]
    registry: Option<String>,
}

impl CredentialFlags {
    /// Returns the username and the password, and asks for those that the flags leave open.
    pub(super) fn read(&self) -> Outcome<(String, String)> {
        let is_terminal = std::io::stdin().is_terminal();
        if self.password_stdin && self.username.is_none() {
            return Err(Failure::new("`--password-stdin` needs `--username`"));
        }
        if !self.password_stdin && !is_terminal {
            return Err(
                Failure::new("cannot ask for the password: stdin is not a terminal")
                    .hint("use `--username NAME --password-stdin`"),
            );
        }
        let user = match &self.username {
            Some(user) => user.clone(),
            None => ask("Username: ", true)?,
        };
        let password = match self.password_stdin {
            true => read_password()?,
            false => ask("Password: ", false)?,
        };
        if user.is_empty() || password.is_empty() {
            return Err(Failure::new("user name and password must not be empty"));
        }
        Ok((user, password))
    }
}

/// Checks the credentials with the registry, and stores them in Docker's configuration.
pub(crate) async fn log_in(args: &Args, global: &Global, output: &Output) -> Outcome {
    if args.password.is_some() {
        let failure = Failure::new("a password on the command line is visible to other users");
        return Err(failure.hint("use `-u NAME --password-stdin < FILE`"));
    }
    let (user, password) = args.credentials.read()?;

    let request = request(args.registry.as_ref(), user, password);
    let stored = send(request, global).await?;
    output.line("logged in");
    if !stored.file.is_empty() {
        output.note(&format!(
            "the password is stored unencrypted in `{}`; to avoid that, set `credsStore` there",
            stored.file
        ));
    }
    Ok(())
}

/// Removes stored credentials.
pub(crate) async fn log_out(args: &LogoutArgs, global: &Global, output: &Output) -> Outcome {
    let request = request(args.registry.as_ref(), String::new(), String::new());
    let removed = send(request, global).await?;
    output.line(match removed.changed {
        true => "removed the credentials",
        false => "no credentials were stored",
    });
    Ok(())
}

/// Logins stay on this machine, even if the engine is on another.
async fn send(request: LoginRequest, global: &Global) -> Outcome<LoginReply> {
    match global.has_local_engine()? {
        false => crate::registry::log_in(request).await,
        true => global.connect().await?.log_in(request).await,
    }
}

fn request(registry: Option<&String>, user: String, password: String) -> LoginRequest {
    LoginRequest {
        registry: registry.cloned().unwrap_or_default(),
        user,
        password,
        docker_config: project::docker_config_text(),
        ..Default::default()
    }
}

/// Asks a question in the terminal. Unless `visible` is set, the answer does not appear.
pub(super) fn ask(question: &str, visible: bool) -> Outcome<String> {
    raw::status(question);
    if visible {
        return read_line();
    }
    let stdin = std::io::stdin();
    let doing = || "cannot hide the password".to_owned();
    let before = tcgetattr(&stdin).doing(doing)?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&stdin, OptionalActions::Flush, &hidden).doing(doing)?;
    let answer = read_line();
    tcsetattr(&stdin, OptionalActions::Flush, &before).doing(doing)?;
    raw::status("\n");
    answer
}

/// Reads all of standard input, because a password such as a JSON key has several lines.
fn read_password() -> Outcome<String> {
    let doing = || "cannot read standard input".to_owned();
    let bytes = crate::input::read(Path::new("-"), MAX_BLOB_BYTES as u64 + 1).doing(doing)?;
    if bytes.len() > MAX_BLOB_BYTES {
        return Err(Failure::new(format!(
            "the password is longer than {MAX_BLOB_BYTES} bytes"
        )));
    }
    let text = String::from_utf8(bytes).doing(doing)?;
    let text = text.strip_suffix('\n').unwrap_or(&text);
    Ok(text.strip_suffix('\r').unwrap_or(text).to_owned())
}

fn read_line() -> Outcome<String> {
    let mut line = String::new();
    let read = std::io::stdin().lock().read_line(&mut line);
    read.doing(|| "cannot read standard input".to_owned())?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

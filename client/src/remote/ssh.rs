//! Runs `orc engine connect` on a host through the user's `ssh`, with the user's own settings, keys and known hosts.

use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use super::address::split_port;
use super::{Address, Greeting};
use crate::failure::{Context, Failure, Outcome};
use crate::limits::{SSH_CONNECT_SECONDS, SSH_LOGIN, SSH_TEXT_BYTES};

/// Ctrl-C reaches all programs of a terminal, and the command still needs its connection afterwards.
const SCRIPT: &str = r#"command -v ssh >/dev/null || exit 126; trap '' INT; exec ssh "$@""#;

/// A stream to an engine that does not block. `ssh` exits when it is closed.
pub(super) type Opened = (UnixStream, Greeting);

/// Connects to one of the hosts of an address. Blocks.
pub(super) fn open(address: &Address, host: &str) -> Outcome<Opened> {
    let doing = || format!("cannot reach the engine of {host}");
    let (mut stream, theirs) = UnixStream::pair().doing(doing)?;
    // macOS refuses this once `ssh` has exited.
    stream.set_read_timeout(Some(SSH_LOGIN)).doing(doing)?;
    let mut command = command(address, host);
    command
        .stdin(OwnedFd::from(theirs.try_clone().doing(doing)?))
        .stdout(OwnedFd::from(theirs));
    let mut ssh = command.stderr(Stdio::piped()).spawn().doing(doing)?;
    // It has copies of the stream, which would hide the end of `ssh`.
    drop(command);
    // A shared connection of `ssh` can keep the pipe open, so its end is never awaited.
    let mut messages = ssh
        .stderr
        .take()
        .ok_or(io::ErrorKind::BrokenPipe)
        .map_err(io::Error::from)
        .doing(doing)?;
    let mut printed = Vec::new();
    if let Some(greeting) = read_greeting(&mut stream, &mut printed) {
        std::thread::spawn(move || (io::copy(&mut messages, &mut io::sink()), ssh.wait()));
        return stream
            .set_nonblocking(true)
            .map(|()| (stream, greeting))
            .doing(doing);
    }
    if stream.read(&mut [0]).ok() != Some(0) {
        let _ = ssh.kill();
    }
    let (code, mut text) = (ssh.wait().doing(doing)?.code(), Vec::new());
    let _ = rustix::io::ioctl_fionbio(&messages, true)
        .map(|()| messages.take(SSH_TEXT_BYTES).read_to_end(&mut text));
    // A forced command may explain itself on either stream.
    let text = String::from_utf8_lossy(&[text, printed].join(&b'\n')).into_owned();
    let lines = text.lines().map(|line| {
        line.trim()
            .trim_start_matches("error: ")
            .replace(char::is_control, "")
    });
    let (hints, causes): (Vec<_>, Vec<_>) = lines
        .filter(|line| !line.is_empty())
        .partition(|line| line.starts_with("hint: "));
    let failure = Failure::new(doing()).causes(causes);
    if let Some(hint) = hints.first() {
        return Err(failure.hint(hint.trim_start_matches("hint: ")));
    }
    Err(match code {
        Some(126) => failure.hint("install the package `openssh-client`"),
        Some(127) => failure.hint(format!(
            "install orc there with `orc server setup NAME ssh://{host}`"
        )),
        Some(2) => failure.hint("upgrade orc there"),
        _ if text.contains("sudo:") => failure.hint(
            "allow `orc engine connect` for this user in the host's `sudoers`, without a password",
        ),
        _ => failure,
    })
}

fn command(address: &Address, host: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", SCRIPT, "sh"])
        .args(address.sharing_options());
    if address.hosts.len() > 1 {
        command.arg(format!("-oConnectTimeout={SSH_CONNECT_SECONDS}"));
    }
    command
        .args(arguments(host))
        .args(["orc", "engine", "connect"])
        .args(address.data.iter().flat_map(|data| ["--data-dir", data]));
    command
}

/// Returns the arguments of `ssh` that come before the remote command.
pub(super) fn arguments(host: &str) -> Vec<&str> {
    let mut arguments = vec![
        "-T",
        "-oServerAliveInterval=10",
        "-oClearAllForwardings=yes",
        "-oRemoteCommand=none",
    ];
    let (user, host) = host
        .rsplit_once('@')
        .map_or((None, host), |(user, host)| (Some(user), host));
    let (name, port) = split_port(host);
    arguments.extend(user.iter().flat_map(|user| ["-l", user]));
    arguments.extend(port.iter().flat_map(|port| ["-p", port]));
    arguments.extend(["--", name]);
    arguments
}

/// Reads up to the end of the greeting, and not further. `printed` gets the lines that came before.
fn read_greeting(stream: &mut impl Read, printed: &mut Vec<u8>) -> Option<Greeting> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    for _ in 0..SSH_TEXT_BYTES {
        stream.read_exact(&mut byte).ok()?;
        line.extend(byte);
        if byte == *b"\n" {
            let text = String::from_utf8_lossy(&line);
            if let Some((_, json)) = text.split_once(Greeting::MARK) {
                return serde_json::from_str(json).ok();
            }
            if !text.starts_with(Greeting::USAGE_MARK) {
                printed.extend(&line);
            }
            line.clear();
        }
    }
    None
}

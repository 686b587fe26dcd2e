//! Runs shell scripts on a host, as the SSH user or as root, and knows what they have found out about it.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Read, Write};
use std::process::Stdio;

use client::engine::dirs::SYSTEM_DATA;
use client::failure::{Context, Failure, Outcome};
use client::remote::Address;
use client::{Client, Site};

use crate::command::login;
use crate::limits::SERVER_OUTPUT_BYTES;
use crate::output::Output;

/// Begins the output of a script. A login script may print other lines before it.
const MARK: &str = "orc-script-output";
const NEW_PROGRAM: &str = "/usr/local/bin/orc";
const ROOT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) struct Host {
    pub(super) address: Address,
    /// The output of `inspect.sh` and `inspect-as-root.sh`.
    facts: BTreeMap<String, String>,
    sudo_password: Option<String>,
    /// Whether the SSH user could not reach the engine without a password when the host was inspected.
    pub(super) needs_rule: bool,
}

/// Inspects the hosts in turn, because `ssh` and `sudo` may ask questions.
pub(super) fn inspect_all(address: &Address, output: &Output) -> Outcome<Vec<Host>> {
    let mut hosts: Vec<Host> = Vec::new();
    for address in address.split() {
        output.note(&format!("checking {}", address.parts().0));
        let known_password = hosts
            .iter()
            .rev()
            .find_map(|host| host.sudo_password.clone());
        hosts.push(Host::inspect(address, known_password)?);
    }
    Ok(hosts)
}

impl Host {
    fn inspect(address: Address, known_password: Option<String>) -> Outcome<Self> {
        let mut host = Self {
            address,
            facts: BTreeMap::new(),
            sudo_password: None,
            needs_rule: false,
        };
        let doing = format!("cannot check {}", host.name());
        let text = host.run(include_str!("inspect.sh"), &[]);
        host.add_facts(&text.map_err(|failure| failure.while_doing(&doing))?);
        if host.fact("system") != "Linux" {
            return Err(Failure::new(format!("{} does not run Linux", host.name())));
        }
        match host.fact("sudo") {
            _ if host.is_root() => {}
            "missing" => {
                return Err(Failure::new(format!("{} has no `sudo`", host.name()))
                    .hint("install it there, or log in as root"));
            }
            "password" => host.find_password(known_password)?,
            _ => {}
        }
        let text = host.run_as_root(include_str!("inspect-as-root.sh"), &[]);
        host.add_facts(&text.map_err(|failure| failure.while_doing(&doing))?);
        host.needs_rule =
            !host.is_root() && host.fact("sudo") == "password" && host.try_rule().is_err();
        Ok(host)
    }

    /// Tries the password of the previous host, and asks for one if that fails.
    fn find_password(&mut self, known: Option<String>) -> Outcome {
        self.sudo_password = known;
        if self.sudo_password.is_some() && self.run_as_root("true", &[]).is_ok() {
            return Ok(());
        }
        let is_terminal = std::io::stdin().is_terminal();
        let question = if is_terminal {
            format!("sudo password on {}: ", self.name())
        } else {
            String::new()
        };
        let password = login::ask(&question, !is_terminal)?;
        // If the input has no further line, the known password is tried again, to show why it fails.
        if !password.is_empty() {
            self.sudo_password = Some(password);
        } else if self.sudo_password.is_none() {
            return Err(
                Failure::new(format!("`sudo` on {} needs a password", self.name()))
                    .hint("type it on a terminal, or pass it on standard input"),
            );
        }
        let doing = format!("cannot use `sudo` on {}", self.name());
        self.run_as_root("true", &[]).map(drop).map_err(|failure| {
            failure
                .while_doing(&doing)
                .hint("check the password and that the user may run any command, or log in as root")
        })
    }

    /// Checks that `sudo` lets the SSH user reach the engine without a password. Only a trial tells, because the last
    /// matching rule counts.
    pub(super) fn try_rule(&self) -> Outcome {
        let flag = self
            .other_data_dir()
            .map_or(["--as", "anyone"], |data| ["--data-dir", data]);
        let script = r#"sudo -k -n "$1" engine connect "$2" "$3" --help >/dev/null"#;
        self.run(script, &[self.program(), flag[0], flag[1]])
            .map(drop)
    }

    /// Returns the engine's data directory, unless it is the default one.
    fn other_data_dir(&self) -> Option<&str> {
        self.address.parts().1.filter(|data| *data != SYSTEM_DATA)
    }

    fn add_facts(&mut self, text: &str) {
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        self.facts
            .extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    /// Returns an empty text for a fact that does not apply.
    pub(super) fn fact(&self, name: &str) -> &str {
        self.facts.get(name).map_or("", String::as_str)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        !self.fact(name).is_empty()
    }

    /// Returns the host as the address names it.
    pub(super) fn name(&self) -> &str {
        self.address.parts().0
    }

    pub(super) fn is_root(&self) -> bool {
        self.fact("uid") == "0"
    }

    /// Returns the path of the orc binary, which may not exist yet.
    pub(super) fn program(&self) -> &str {
        self.facts
            .get("program")
            .map_or(NEW_PROGRAM, String::as_str)
    }

    /// Refuses a host on which root's engine would hide stacks, or run a binary that the user can change.
    pub(super) fn check_engine(&self) -> Outcome {
        let name = self.name();
        if self.has("has_rootless_data") && self.address.parts().1.is_none() {
            return Err(Failure::new(format!("the SSH user has rootless stacks or volumes on {name}, which root's engine would not show"))
                .hint(format!("to use root's engine beside them, end the address with `{SYSTEM_DATA}`")));
        }
        if self.has("program") && self.fact("program_owner") != "0" {
            return Err(Failure::new(format!(
                "`{}` on {name} does not belong to root",
                self.program()
            ))
            .hint(format!("move it to `{NEW_PROGRAM}`, and give it to root")));
        }
        if !self.has("program") && !self.has("finds_new_program") {
            return Err(Failure::new(format!(
                "`{NEW_PROGRAM}` would not be in the `PATH` of SSH commands on {name}"
            ))
            .hint("add `/usr/local/bin` to it, or install the Debian package there"));
        }
        Ok(())
    }

    pub(super) async fn connect(&self) -> Outcome<Client> {
        connect(&self.address).await
    }

    /// Runs a script as the SSH user, and returns its output.
    pub(super) fn run(&self, script: &str, arguments: &[&str]) -> Outcome<String> {
        self.send(
            "sh -s",
            format!("{{\n{}\n}} </dev/null\n", with_arguments(script, arguments)).as_bytes(),
        )
    }

    /// Runs a script as root. It fails at its first failing command, and finishes even if the connection breaks.
    /// `$sudo_path` is the `PATH` that `sudo` has set.
    pub(super) fn run_as_root(&self, script: &str, arguments: &[&str]) -> Outcome<String> {
        let data = self
            .other_data_dir()
            .map(|data| format!("export ORC_DATA_DIR={}", quote(data)));
        let body = format!(
            "set -e; cd /; sudo_path=$PATH; PATH={ROOT_PATH}; {}\n{script}",
            data.unwrap_or_default()
        );
        // A write to a closed connection would kill the script halfway, so its output is collected first.
        let script = format!(
            "exec </dev/null; text=$(exec 2>&1; {body}\n); code=$?; printf '%s\\n' \"$text\" >&$((code == 0 ? 1 : 2)); exit $code"
        );
        let shell = format!("sh -c {} sh \"$@\"", quote(&script));
        // `printf` is part of the shell, so the password does not become an argument of a process.
        let command = match &self.sudo_password {
            _ if self.is_root() => shell,
            None => format!("sudo -n {shell}"),
            Some(password) => format!(
                "printf '%s\\n' {} | sudo -k -S -p '' {shell}",
                quote(password)
            ),
        };
        self.run(&command, arguments)
    }

    /// Writes a file in the SSH user's home directory, and returns its path.
    pub(super) fn upload(&self, content: &[u8]) -> Outcome<String> {
        // Any login shell passes a word in single quotes on unchanged.
        self.send(
            &format!("sh -c 'cat >\"$HOME/.orc-upload\" && echo {MARK}'"),
            content,
        )?;
        Ok(format!("{}/.orc-upload", self.fact("home")))
    }

    /// Runs a constant command with some input, and returns its output after [`MARK`].
    fn send(&self, command: &str, input: &[u8]) -> Outcome<String> {
        let mut ssh = self.address.ssh_command();
        // A shared connection of `ssh` can keep a pipe open for longer than the command.
        let doing = || "cannot run `ssh`".to_owned();
        let files = [
            tempfile::tempfile().doing(doing)?,
            tempfile::tempfile().doing(doing)?,
        ];
        ssh.arg(command).stdin(Stdio::piped());
        ssh.stdout(files[0].try_clone().doing(doing)?)
            .stderr(files[1].try_clone().doing(doing)?);
        let mut child = ssh
            .spawn()
            .doing(doing)
            .map_err(|failure| failure.hint("install the package `openssh-client`"))?;
        // If `ssh` has failed, its exit code says more than this error.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input));
        let status = child.wait().doing(doing)?;
        let [stdout, stderr] = files.map(read_output);
        match stdout.split_once(MARK) {
            Some((_, text)) if status.success() => Ok(text.trim().to_owned()),
            None if stdout.contains(client::remote::Greeting::MARK) || status.success() => {
                Err(Failure::new("the SSH key has a forced command")
                    .hint("use a key that can open a shell"))
            }
            _ => {
                // A forced command may explain itself on either stream.
                let printed = stdout.split_once(MARK).map_or(&*stdout, |(_, text)| text);
                let lines = stderr.lines().chain(printed.lines()).map(|line| {
                    line.trim()
                        .trim_start_matches("error: ")
                        .replace(char::is_control, "")
                });
                let mut lines = lines.filter(|line| !line.is_empty());
                let first = lines
                    .next()
                    .unwrap_or_else(|| format!("`ssh` has ended with {status}"));
                Err(Failure::new(first).causes(lines))
            }
        }
    }
}

pub(super) async fn connect(address: &Address) -> Outcome<Client> {
    Site::over_ssh(address, crate::registry::find_logins)?
        .connect()
        .await
}

fn read_output(mut file: std::fs::File) -> String {
    let mut bytes = Vec::new();
    let _ = std::io::Seek::rewind(&mut file)
        .and_then(|()| file.take(SERVER_OUTPUT_BYTES).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns a script that gets these texts as `$1`, `$2` and so on.
fn with_arguments(script: &str, arguments: &[&str]) -> String {
    let words = Vec::from_iter(arguments.iter().map(|argument| quote(argument)));
    format!("set -- {}\necho {MARK}\n{script}", words.join(" "))
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_stay_text() {
        let texts = ["a b", "it's", "$(exit 3)", "`id`", "\\", "-n", "a\nb", ""];
        let script = with_arguments("printf '[%s]' \"$@\"", &texts);
        let output = std::process::Command::new("sh")
            .args(["-c", &script])
            .output()
            .unwrap();
        let expected = format!("{MARK}\n[{}]", texts.join("]["));
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    }
}

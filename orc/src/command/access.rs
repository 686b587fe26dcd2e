//! `orc access`: gives roles to users and permissions to stacks, and shows the audit log.

mod log;
mod stacks;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use client::cluster::access::{Action, Role, StackChange, User, check_pattern, check_user_name};
use client::cluster::{Permit, StackName};
use client::failure::{Context, Failure, Outcome};
use serde_json::json;

use crate::global::Global;
use crate::input::read_text;
use crate::limits::SSH_KEY_BYTES;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The subcommands of `orc access`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Give a user a role on stacks, or give a stack permissions
    ///
    /// The roles are `read` (status and logs), `operate` (also start, stop, scale, sync, jobs and
    /// backups), `deploy` (also `up`, `down`, `exec`, restores and secrets) and `admin`
    /// (everything, on the whole cluster).
    ///
    /// Granting `deploy` confines the matching stacks, and lists the permissions that they keep.
    #[command(after_help = "\
Examples:
  orc access grant ci deploy 'shop*'                  Let ci deploy stacks that start with shop
  orc access grant --stack shop domain:example.org    Let shop have routes for a domain
  orc access grant alice admin                        Let alice do everything")]
    Grant {
        /// Give the permissions to the stack NAME instead of a user
        #[arg(long)]
        stack: bool,
        /// Name of the user; granting the first role creates the user
        #[arg(value_name = "NAME")]
        user: String,
        /// A role followed by stack names, in which `*` matches any text; or permissions
        ///
        /// A permission has the form KIND:NAME, with the kinds of `orc git grant`. A user can give
        /// their own permissions to any stack that they deploy.
        #[arg(required = true, value_name = "RIGHTS")]
        rights: Vec<String>,
    },
    /// Take roles or permissions away, or remove a user
    ///
    /// Open shells, port forwards and dashboard pages that depend on the role end within seconds.
    /// Running stacks are not affected. A permission is also taken from the stacks that the user
    /// deploys.
    #[command(after_help = "\
Examples:
  orc access revoke ci deploy 'shop*'             Take one role away
  orc access revoke ci                            Remove the user
  orc access revoke --stack shop host:services    Take a permission from a stack")]
    Revoke {
        /// Take the permissions from the stack NAME instead of a user
        #[arg(long)]
        stack: bool,
        /// Name of the user
        #[arg(value_name = "NAME")]
        user: String,
        /// A role followed by stack names, or permissions [default: all of a user's rights]
        #[arg(value_name = "RIGHTS")]
        rights: Vec<String>,
    },
    /// Lift the confinement of a stack, so that it can have privileged services
    ///
    /// The next `orc up` runs the stack's images without a user namespace, including those that
    /// users have built. A user's next build or deployment confines the stack again.
    Unconfine {
        /// Name of the stack
        stack: String,
    },
    /// Print the line for `authorized_keys` that makes an SSH key act as a user
    Key {
        /// Name of the user
        #[arg(value_parser = user_name)]
        user: String,
        /// Public key file, such as `id_ed25519.pub`; `-` reads standard input
        file: PathBuf,
    },
    /// List users with their roles and permissions
    #[command(alias = "list")]
    Ls {
        /// List stacks with their permissions and confinement instead
        #[arg(long)]
        stacks: bool,
        /// Only print names
        #[arg(short, long)]
        quiet: bool,
        #[command(flatten)]
        format: Form,
    },
    /// Show the audit log, oldest entry first
    ///
    /// Admins see all entries. Other users see the entries of their stacks. Select one stack with
    /// `-p`.
    Log(log::Args),
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    match command {
        Command::Grant {
            stack: true,
            user,
            rights,
        } => {
            let change = StackChange::Grant(stacks::permits(rights)?);
            stacks::change(user, change, global, output).await
        }
        Command::Revoke {
            stack: true,
            user,
            rights,
        } => {
            let change = StackChange::Revoke(stacks::permits(rights)?);
            stacks::change(user, change, global, output).await
        }
        Command::Unconfine { stack } => {
            stacks::change(stack, StackChange::Unconfine, global, output).await
        }
        Command::Grant { user, rights, .. } => grant(user, rights, global, output).await,
        Command::Revoke { user, rights, .. } => {
            let rights = (!rights.is_empty())
                .then(|| parse_rights(rights))
                .transpose()?;
            let action = Action::Revoke {
                user: user.clone(),
                rights,
            };
            change(user, &action, global, output).await
        }
        Command::Key { user, file } => {
            let key = read_public_key(file)?;
            output.line(&format!(
                "command=\"orc engine connect --as {user}\",restrict {key}"
            ));
            Ok(())
        }
        Command::Ls {
            stacks,
            quiet,
            format,
        } => {
            let mut client = global.connect().await?;
            if *stacks {
                let stacks = client.stack_rights().await?;
                client.warn_if_stale(output);
                return stacks::list(&stacks, *quiet, format, output);
            }
            let users = client.users().await?.by_name;
            client.warn_if_stale(output);
            list(&users, *quiet, format, output)
        }
        Command::Log(args) => log::run(args, global, output).await,
    }
}

pub(super) fn user_name(text: &str) -> Result<String, String> {
    check_user_name(text).map(|()| text.to_owned())
}

/// Parses a role with its stack patterns, and any number of permits.
fn parse_rights(words: &[String]) -> Outcome<User> {
    let invalid =
        |word: &str, reason: String| Failure::new(format!("`{word}` is not valid")).hint(reason);
    let (permits, others): (Vec<_>, Vec<_>) = words.iter().partition(|word| word.contains(':'));
    let mut rights = User::default();
    for word in permits {
        rights.permits.insert(
            word.parse::<Permit>()
                .map_err(|reason| invalid(word, reason))?,
        );
    }
    let Some((word, patterns)) = others.split_first() else {
        return Ok(rights);
    };
    match (
        word.parse().map_err(|reason| invalid(word, reason))?,
        patterns,
    ) {
        (Role::Admin, []) => _ = rights.roles.insert("*".to_owned(), Role::Admin),
        (Role::Admin, [all]) if *all == "*" => _ = rights.roles.insert("*".to_owned(), Role::Admin),
        (Role::Admin, _) => {
            return Err(Failure::new(
                "the role `admin` covers the whole cluster, and takes no stack names",
            )
            .hint("use the role `deploy` for single stacks"));
        }
        (role, []) => {
            return Err(
                Failure::new(format!("the role `{role}` needs the names of stacks")).hint(format!(
                    "for example `{role} shop`, or `{role} '*'` for all stacks"
                )),
            );
        }
        (role, patterns) => {
            for pattern in patterns {
                // The shell replaces an unquoted `*` with the names of files.
                let hint = |reason| format!("{reason}; put quotes around a pattern with `*`");
                check_pattern(pattern).map_err(|reason| invalid(pattern, hint(reason)))?;
                rights.roles.insert((*pattern).clone(), role);
            }
        }
    }
    Ok(rights)
}

async fn grant(user: &str, rights: &[String], global: &Global, output: &Output) -> Outcome {
    if let Err(reason) = check_user_name(user) {
        let message = format!("`{}` is not a valid user name", user.escape_debug());
        // This is the code of other invalid arguments.
        return Err(Failure::new(message).hint(reason).code(2));
    }
    let action = Action::Grant {
        user: user.to_owned(),
        rights: parse_rights(rights)?,
    };
    change(user, &action, global, output).await
}

/// Applies a change, and says what the user may do afterwards.
async fn change(name: &str, action: &Action, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    client.restart_if_outdated(output).await?;
    if let Action::Grant { rights, .. } = action {
        stacks::warn_of_unknown_targets(&mut client, &rights.permits, output).await;
    }
    let before = stacks::of(&mut client).await;
    client
        .change_access(action, "cannot change the rights")
        .await?;
    // Admins who have revoked their own role can no longer ask.
    let users = client
        .users()
        .await
        .map(|users| users.by_name)
        .unwrap_or_default();
    output.note(&match users.get(name) {
        Some(user) if user.permits.is_empty() => format!("{name}: {}", roles_text(user)),
        Some(user) => format!(
            "{name}: {}; {}",
            roles_text(user),
            permits_text(&user.permits)
        ),
        None => format!("{name}: no access"),
    });
    let is_granted = |stack: &StackName| matches!(action, Action::Grant { rights, .. } if rights.deploys(stack) && !rights.roles.values().any(|role| *role == Role::Admin));
    stacks::report(&before, &stacks::of(&mut client).await, is_granted, output);
    Ok(())
}

fn roles_text(user: &User) -> String {
    let of_role = |role: Role| {
        let patterns = user.roles.iter().filter(|(_, granted)| **granted == role);
        let patterns = Vec::from_iter(patterns.map(|(pattern, _)| pattern.as_str()));
        (!patterns.is_empty()).then(|| match role {
            Role::Admin => role.to_string(),
            _ => format!("{role} {}", patterns.join(" ")),
        })
    };
    Vec::from_iter(Role::ALL.into_iter().rev().filter_map(of_role)).join(", ")
}

fn permits_text(permits: &BTreeSet<Permit>) -> String {
    Vec::from_iter(permits.iter().map(Permit::to_string)).join(" ")
}

fn list(users: &BTreeMap<String, User>, quiet: bool, format: &Form, output: &Output) -> Outcome {
    if quiet {
        users.keys().for_each(|name| output.line(name));
        return Ok(());
    }
    let (mut table, mut rows) = (Table::new(&["USER", "ROLES", "PERMISSIONS"]), Vec::new());
    for (name, user) in users {
        table.row([name.clone(), roles_text(user), permits_text(&user.permits)]);
        let roles = user
            .roles
            .iter()
            .map(|(pattern, role)| json!({"Role": role, "Stacks": pattern}));
        let permits = user.permits.iter().map(Permit::to_string);
        rows.push(json!({"Name": name, "Roles": Vec::from_iter(roles), "Permissions": Vec::from_iter(permits)}));
    }
    format.listing(&rows, &table, output)
}

fn read_public_key(file: &Path) -> Outcome<String> {
    let doing = || format!("cannot read the key `{}`", file.display());
    let text = read_text(file, SSH_KEY_BYTES).doing(doing)?;
    parse_public_key(&text).map_err(|problem| {
        Failure::new(format!("{}: {problem}", doing()))
            .hint("use the file with the extension `.pub` that `ssh-keygen` writes")
    })
}

/// Accepts one key without options. A second line would become a key without the forced command.
fn parse_public_key(text: &str) -> Result<String, &'static str> {
    let line = text.trim();
    if line.contains("PRIVATE KEY") {
        return Err("it is a private key");
    }
    let mut words = line.split(' ');
    let has_type = words.next().is_some_and(|kind| {
        ["ssh-", "ecdsa-", "sk-"]
            .iter()
            .any(|start| kind.starts_with(start))
    });
    let has_data = words
        .next()
        .and_then(client::api::hex::from_base64)
        .is_some_and(|data| !data.is_empty());
    match has_type && has_data && !line.contains(char::is_control) {
        true => Ok(line.to_owned()),
        false => Err("it is not one public SSH key"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_are_a_role_with_patterns_and_permits() {
        for (line, expect) in [
            ("deploy shop* blog", Ok("deploy blog shop*; ")),
            ("admin", Ok("admin; ")),
            (
                "read * port:443 host:services",
                Ok("read *; port:443 host:services"),
            ),
            ("build:docker.io/library/Shop:1", Ok("; build:shop")),
            ("admin shop", Err("takes no stack names")),
            ("deploy", Err("needs the names of stacks")),
            ("deploy README.md", Err("put quotes around")),
            ("owner shop", Err("the roles are")),
            ("port:8080", Err("below 1024")),
        ] {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            match (parse_rights(&words), expect) {
                (Ok(user), Ok(text)) => assert_eq!(
                    format!("{}; {}", roles_text(&user), permits_text(&user.permits)),
                    text
                ),
                (Err(failure), Err(part)) => {
                    assert!(failure.in_one_line().contains(part), "{line}")
                }
                (found, _) => panic!("{line}: {found:?}"),
            }
        }
    }

    #[test]
    fn only_one_public_key_without_options_is_accepted() {
        for (text, is_valid) in [
            ("ssh-ed25519 AAAA ci@runner\n", true),
            ("ssh-ed25519 AAAA\nssh-ed25519 BBBB", false),
            ("ssh-ed25519 AAAA x\nssh-ed25519 BBBB", false),
            ("command=\"sh\" ssh-ed25519 AAAA", false),
            ("-----BEGIN OPENSSH PRIVATE KEY-----", false),
            ("", false),
        ] {
            assert_eq!(parse_public_key(text).is_ok(), is_valid, "{text}");
        }
    }
}

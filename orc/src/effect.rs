//! Describes each command once. The flags `--dry-run` and `--override`, their errors, and the note about another host follow
//! from that. A new command does not compile until it is listed here.

use Effect::{Changes, Local, Manual, Plans, Reads};

use crate::cli::Command;
use crate::command::{
    access, backup, cluster, context, docker, engine, git, image, import, job, maintenance,
    network, node, notify, registry, route, secret, server, trash, trust, volume,
};

/// The effect of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It changes nothing, so `--dry-run` makes no difference.
    Reads,
    /// It changes only this host, even if the engine is on another one.
    Local,
    /// It changes something at the engine, and has no plan.
    Changes,
    /// It changes something at the engine, and prints a plan with `--dry-run`.
    Plans,
    /// It has a plan, and a followed stack refuses it without `--override`.
    Manual,
}

impl Effect {
    pub(crate) fn changes_engine(self) -> bool {
        match self {
            Changes | Plans | Manual => true,
            Reads | Local => false,
        }
    }

    pub(crate) fn has_plan(self) -> bool {
        match self {
            Plans | Manual => true,
            Reads | Local | Changes => false,
        }
    }
}

/// A command without subcommands.
#[derive(Clone, Debug)]
pub(crate) struct Description {
    /// The words after `orc`, such as `volume ls`.
    pub(crate) name: String,
    pub(crate) effect: Effect,
}

impl Description {
    /// Describes a command with its flags.
    pub(crate) fn of(command: &Command) -> Self {
        let mut found = command.describe();
        if matches!(command, Command::Wait(args) if args.down_project) {
            found.effect = Changes;
        }
        found
    }

    /// Describes all commands.
    pub(crate) fn all() -> Vec<Self> {
        Command::all()
    }

    fn new(variant: &str, effect: Effect) -> Self {
        let name = variant.to_ascii_lowercase();
        Self { name, effect }
    }

    fn below(self, variant: &str) -> Self {
        Self::new(&format!("{variant} {}", self.name), self.effect)
    }
}

trait Described {
    fn describe(&self) -> Description;
    fn all() -> Vec<Description>;
}

/// Implements [`Described`] with one exhaustive `match` for each enum. The help needs the same facts without a value.
macro_rules! describe {
    ($(
        $type:ty {
            $([$($variant:ident),*] => $effect:ident;)*
            $(groups: $($group:ident($below:ty)),*;)?
            $(flattened: $flat:ident($inner:ty);)?
        }
    )*) => {$(
        impl Described for $type {
            fn describe(&self) -> Description {
                match self {
                    $($(Self::$variant { .. } => Description::new(stringify!($variant), $effect),)*)*
                    $($(Self::$group(below) => below.describe().below(stringify!($group)),)*)?
                    $(Self::$flat(inner) => inner.describe(),)?
                }
            }

            fn all() -> Vec<Description> {
                let own = [$($(Description::new(stringify!($variant), $effect),)*)*].into_iter();
                own $($(.chain(<$below>::all().into_iter().map(|found| found.below(stringify!($group)))))*)?
                    $(.chain(<$inner>::all()))?
                    .collect()
            }
        }
    )*};
}

describe! {
    Command {
        [Up, Create, Down, Scale, Stop, Kill, Rm] => Manual;
        [Start, Restart, Pause, Unpause, Build, Pull, Rebalance, Rollback, Watch, Publish] => Plans;
        [Commit, Cp, Export, Push] => Plans;
        [Attach, Bundle, Exec, Forward, Join, Leave, Prune, Run, Ui] => Changes;
        [Login, Logout, Unshare] => Local;
        [Audit, Completion, Config, Diff, Events, Graph, History, Images, Logs, Ls, Man, Plan, Port, Ps] => Reads;
        [Df, Doctor, Inspect, Stats, Status, Top, Version, Volumes, Wait, Why] => Reads;
        groups: Access(access::Command), Backup(backup::Command), Job(job::Command),
            Cluster(cluster::Command), Context(context::Command), Docker(docker::Command), Engine(engine::Command),
            Git(git::Command), Image(image::Command), Import(import::Command), Network(network::Command), Node(node::Command),
            Maintenance(maintenance::Command), Notify(notify::Command), Registry(registry::Command), Route(route::Command), Secret(secret::Command), Server(server::Command), Trash(trash::Command), Trust(trust::Command), Volume(volume::Command);
    }
    access::Command {
        [Grant, Revoke, Unconfine] => Changes;
        [Key, Log, Ls] => Reads;
    }
    backup::Command {
        [Check, Close, Exec, Open, Rm, Run, Skip, Verify] => Changes;
        [Restore] => Plans;
        [Extract] => Local;
        [Dump, Files, Ls] => Reads;
        groups: Target(backup::target::Command);
    }
    backup::target::Command {
        [Add, Rm] => Changes;
        [Ls] => Reads;
    }
    job::Command {
        [Run] => Plans;
        [Stop] => Changes;
        [History, Logs, Ls] => Reads;
    }
    cluster::Command {
        [Init, Recover, Restore, Set] => Changes;
        [Backup] => Local;
        [Status] => Reads;
        groups: Ca(cluster::settings::CaCommand), Token(cluster::tokens::TokenCommand);
    }
    cluster::settings::CaCommand {
        [Rotate] => Changes;
    }
    cluster::tokens::TokenCommand {
        [Manager, Revoke, Worker] => Changes;
        [Ls] => Reads;
    }
    context::Command {
        [Add, Rm, Use] => Local;
        [Ls] => Reads;
    }
    docker::Command {
        [Grant, Revoke] => Changes;
        [Env, Link, Unlink] => Local;
    }
    engine::Command {
        [Backend, Connect, Install, Metrics, Restart, Run, Shutdown, Stop, Uninstall] => Local;
        [Record] => Changes;
        [Logs, Status] => Reads;
    }
    git::Command {
        [Add] => Plans;
        [Grant, Resume, Revoke, Rm, Set, Suspend, Sync, Webhook] => Changes;
        [Ls, Plan, Schema] => Reads;
    }
    image::Command {
        [Build] => Plans;
        [Load, Prune, Pull, Push, Rm, Tag] => Changes;
        [Save] => Local;
        [History, Inspect, Ls, Outdated] => Reads;
    }
    import::Command {
        [Docker] => Local;
    }
    network::Command {
        [Create, Prune, Rm] => Changes;
        [Inspect, Ls] => Reads;
    }
    node::Command {
        [Activate, Drain] => Plans;
        [Cordon, Demote, Promote, Rm, Set] => Changes;
        [Inspect, Ls] => Reads;
    }
    maintenance::Command {
        [Off, On] => Plans;
        [Ls] => Reads;
    }
    route::Command {
        [Retry, Set] => Changes;
        [Logs, Ls] => Reads;
    }
    server::Command {
        [Remove, Setup, Upgrade] => Plans;
    }
    trust::Command {
        [Add, Rm] => Changes;
        [Ls] => Reads;
    }
    registry::Command {
        [Add, Rm] => Changes;
        [Ls] => Reads;
    }
    notify::Command {
        [Add, Rm] => Changes;
        [Ls] => Reads;
    }
    secret::Command {
        [Create, Rm, Update] => Changes;
        [Ls] => Reads;
    }
    trash::Command {
        [Purge] => Changes;
        [Restore] => Plans;
        [Ls] => Reads;
    }
    volume::Command {
        [Prune] => Plans;
        [Create, Rm] => Changes;
        [Inspect, Ls] => Reads;
        flattened: Data(volume::data::Command);
    }
    volume::data::Command {
        [Forget, Import, Move, Restore] => Changes;
        [Export] => Local;
    }
}

impl secret::Args {
    fn describe(&self) -> Description {
        self.command.describe()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::cli;

    /// Collects the help of each command by its name. The subcommands of `bundle` and `ui` are optional, and are not described.
    fn collect(command: &clap::Command, name: &str, helps: &mut BTreeMap<String, String>) {
        if !command.is_subcommand_required_set() {
            let help = command.clone().render_long_help().to_string();
            helps.insert(name.trim().to_owned(), help);
            return;
        }
        for below in command.get_subcommands() {
            collect(below, &format!("{name} {}", below.get_name()), helps);
        }
    }

    #[test]
    fn the_help_of_a_command_shows_the_flags_that_its_description_allows() {
        let mut helps = BTreeMap::new();
        collect(&cli::command(), "", &mut helps);
        for Description { name, effect } in Description::all() {
            let help = helps.remove(&name).unwrap_or_else(|| panic!("no `{name}`"));
            assert_eq!(help.contains("  --dry-run"), effect.has_plan(), "{name}");
            assert_eq!(help.contains("  --override"), effect == Manual, "{name}");
        }
        assert_eq!(helps.keys().next(), None);
    }

    #[test]
    fn a_command_line_has_the_effect_of_its_last_command() {
        for (line, name, effect) in [
            ("volumes", "volumes", Reads),
            ("volume list", "volume ls", Reads),
            ("volume import a b", "volume import", Changes),
            ("import docker", "import docker", Local),
            ("secret --config ls", "secret ls", Reads),
            (
                "cluster token revoke --all",
                "cluster token revoke",
                Changes,
            ),
            ("image build .", "image build", Plans),
            ("rm web", "rm", Manual),
            ("wait web", "wait", Reads),
            ("wait --down-project web", "wait", Changes),
        ] {
            let words = format!("orc {line}");
            let parsed = cli::parse(words.split(' ').map(Into::into)).unwrap();
            let found = Description::of(&parsed.command);
            assert_eq!((found.name.as_str(), found.effect), (name, effect));
        }
    }
}

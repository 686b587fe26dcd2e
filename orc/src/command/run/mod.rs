//! `orc run`: runs a one-off command in a new container.
//!
//! The command line attaches to the container before the engine starts it. So it receives all output and the exit code,
//! no matter how soon the command exits.

mod deployed;
mod one_off;
mod prepare;

use std::path::PathBuf;

use clap::ArgAction::Set;
use clap::builder::FalseyValueParser;
use compose_spec::{LoadRequest, Loaded};

use self::one_off::OneOff;
use super::build::BuildFlags;
use crate::global::Global;
use crate::output::Output;
use crate::project;
use crate::terminal;
use client::Client;
use client::cluster::ServiceSpec;
use client::exec_session;
use client::failure::{Context, Failure, Outcome};
use client::one_off::{FilesWithOverrides, RunOverrides, build_request, create_volumes, variables};
use client::ops::images::{BuildPolicy, NeededImages};
use client::ops::up::{self, RunImages};
use client::project::provider::{ProviderVariables, Providers};
use client::project::stack_request::StackRequest;
use client::status::watch::StackWatch;

/// Flags of `orc run`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc run --rm web sh               Open a shell in a new container
  orc run --rm --no-deps web env    Run without starting dependencies
  orc run -d -p 8080:80 web         Run in the background, and publish a port")]
pub(crate) struct Args {
    /// Run in the background, and print the container name
    #[arg(short, long)]
    detach: bool,
    /// With `--detach`, print the container's id instead of its name
    #[arg(skip)]
    pub(crate) prints_id: bool,
    /// Remove the container when it exits
    #[arg(long)]
    rm: bool,
    /// Set an environment variable; `NAME` alone takes the value from your shell or `.env`
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<PathBuf>,
    /// Override the entrypoint
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Name of the container
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Do not start dependencies
    #[arg(long)]
    no_deps: bool,
    /// Keep standard input open
    #[arg(short, long, action = Set, default_value_t = true, num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL")]
    interactive: bool,
    /// Do not allocate a terminal
    #[arg(short = 'T', long = "no-tty", visible_alias = "no-TTY")]
    no_tty: bool,
    /// Accepted for compatibility; a terminal is allocated if the caller has one
    #[arg(short, long, hide = true)]
    tty: bool,
    /// Add or override a label
    #[arg(short, long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Publish a port: `[[ADDRESS:]HOST:]CONTAINER`
    #[arg(short, long, value_name = "PORT", conflicts_with = "service_ports", value_parser = parse_publish)]
    publish: Vec<String>,
    /// Publish the service's ports
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// Use the service's network aliases
    #[arg(long)]
    use_aliases: bool,
    /// Mount a volume or a host directory: `SOURCE:TARGET[:ro]`
    #[arg(short, long, alias = "volumes", value_name = "VOLUME")]
    volume: Vec<String>,
    /// Add a Linux capability
    #[arg(long, value_name = "CAP")]
    cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, value_name = "CAP")]
    cap_drop: Vec<String>,
    /// Run as this user: `USER[:GROUP]`, as names or IDs
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// When to pull the image
    #[arg(long, value_name = "POLICY", value_parser = ["always", "missing", "never"])]
    pull: Option<String>,
    /// Do not show progress
    #[arg(short, long)]
    quiet: bool,
    /// Accepted for compatibility; has no effect
    #[arg(long, hide_short_help = true)]
    quiet_pull: bool,
    /// Remove containers of services that are not in the Compose file
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true, value_parser = FalseyValueParser::new())]
    remove_orphans: bool,
    #[command(flatten)]
    build: BuildFlags,
    /// Run this image instead of the service's.
    #[arg(skip)]
    image: Option<String>,
    /// Service whose configuration the container uses, and a command [default: the service's]
    ///
    /// Options go before the service. Everything after it is passed to the container.
    // clap stops looking for options only after the first value of the last argument, so these cannot be two fields.
    #[arg(id = "service", value_names = ["SERVICE", "COMMAND"], required = true, num_args = 1.., trailing_var_arg = true)]
    words: Vec<String>,
}

impl Args {
    fn service(&self) -> &String {
        &self.words[0]
    }

    fn command(&self) -> &[String] {
        &self.words[1..]
    }
}

/// Opens a shell in an image, with the networks of a service.
pub(crate) async fn shell(
    service: &str,
    image: String,
    global: &Global,
    output: &Output,
) -> Outcome {
    let line = [
        "orc",
        "run",
        "--rm",
        "--no-deps",
        "--entrypoint",
        "sh",
        "--",
        service,
    ];
    let parsed = crate::cli::parse(line.map(Into::into)).ok();
    let Some(crate::cli::Command::Run(args)) = parsed.map(|cli| cli.command) else {
        return Err(Failure::new(format!("cannot open a shell for `{service}`")));
    };
    let mut args = args.into_inner();
    args.image = Some(image);
    run(&args, global, output).await
}

/// Runs the command and returns its exit code.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let quiet = Output::new(crate::output::ProgressMode::Quiet, global.ansi);
    let output = if args.quiet { &quiet } else { output };
    let site = global.site()?;
    let to_load = project::request(global, std::slice::from_ref(args.service()))?;
    let mut overrides = overrides(args, global)?;
    if !args.env_from_file.is_empty() {
        let request = LoadRequest {
            env: project::environment(global)?,
            ..to_load.clone()
        };
        let from_files = variables(&args.env_from_file, &request, output)?;
        overrides.env.splice(..0, from_files);
    }
    let flags = (&to_load, &overrides);
    if let Some((one_off, spec)) = deployed::followed(args, flags, global, output).await? {
        return start(one_off, &spec, &overrides, args, global, output).await;
    }
    let files = FilesWithOverrides::new(&to_load);
    let mut selection = to_load.clone();
    selection.no_deps = args.no_deps;
    let (mut loaded, findings) = site.load_runnable(&selection, &files, &[], output)?;
    project::refuse_errors(&findings)?;
    site.prepare_stack(&loaded, &args.build.options(None), false)
        .await?;
    let provided = Providers::of(&loaded).up(output).await?;
    loaded
        .project
        .iter_mut()
        .for_each(|project| provided.add_to_project(project));
    overrides.provider_variables = provided;
    apply_pull_policy(args, &mut loaded, &mut overrides);
    let (spec, own) = build_request(
        site,
        (&to_load, &loaded),
        args.service(),
        &overrides,
        &files,
        output,
    )?;
    let mut client = global.connect().await?;
    client.restart_if_outdated(output).await?;
    let local = StackRequest::new(site, &loaded, project::project(&loaded)?, &files)?;
    let in_project = LoadRequest {
        project_directory: Some(loaded.project_directory.clone()),
        ..to_load
    };
    let flags = (&in_project, &overrides);
    let restored = deployed::restored(args, (&local, &own), flags, &mut client, output).await?;
    let images = match restored {
        Some(_) => RunImages::default(),
        None => build_images(args, &loaded, &mut client, output).await?,
    };
    let stack = local.put.spec.name.0.clone();
    let mut watch = StackWatch::open(&mut client, &stack).await?;
    if args.remove_orphans {
        up::remove_orphans(&loaded, &mut client, &mut watch, output).await?;
    }
    let spec = if let Some((deployed, spec)) = restored {
        prepare::restored_stack(args, deployed, watch.view(), &client, output).await?;
        spec
    } else {
        own.upload_blobs(&mut client).await?;
        prepare::stack(args, (local, own), &images, &client, output).await?;
        prepare::image(args, spec, (&stack, &images), &mut client, output).await?
    };
    let one_off = OneOff::new(client, watch, stack, args.service())?;
    start(one_off, &spec, &overrides, args, global, output).await
}

/// Applies `--pull` to the service and its dependencies. No pull may replace an image that `--build` builds.
fn apply_pull_policy(args: &Args, loaded: &mut Loaded, overrides: &mut RunOverrides) {
    let is_building = args.build.options(None).build == BuildPolicy::Always;
    // No registry has the image of a service without `image`.
    overrides.pull.take_if(|policy| policy == "always");
    let services = loaded
        .project
        .iter_mut()
        .flat_map(|project| &mut project.services);
    for (name, service) in services.filter(|(_, service)| service.image.is_some()) {
        let policy = match is_building && service.build.is_some() {
            true => Some("missing".to_owned()),
            false => args.pull.clone(),
        };
        // No registry may have the image of a dependency that can be built.
        let may_fail = service.build.is_some() && policy.as_deref() == Some("always");
        if *name == *args.service() {
            overrides.pull = policy;
        } else if policy.is_some() && !may_fail {
            service.pull_policy = policy;
        }
    }
}

/// Creates the container, and attaches to it unless it runs in the background.
async fn start(
    mut one_off: OneOff,
    spec: &ServiceSpec,
    overrides: &RunOverrides,
    args: &Args,
    global: &Global,
    output: &Output,
) -> Outcome {
    let (client, stack, name) = (&mut one_off.client, &one_off.stack, &one_off.name);
    create_volumes(client, spec, overrides, output).await?;
    let version = client
        .create_one_off(stack, name, spec, !args.detach)
        .await?;
    one_off.watch.wait_for_version(version).await?;
    if args.detach {
        let name = one_off.wait_started().await?;
        let task = one_off.task().filter(|_| args.prints_id);
        output.line(&task.map_or(name, |view| view.task.id.container_id()));
        return Ok(());
    }
    match one_off.run_attached(overrides).await {
        Ok(code) => {
            if args.rm {
                one_off.wait_removed().await?;
            }
            exec_session::exit_with(code)
        }
        // The user interrupted the command twice, and does not want to wait.
        Err(Failure::Exit(code)) => Err(Failure::Exit(code)),
        Err(failure) => {
            one_off.release(global).await;
            if args.rm && !one_off.task().is_some_and(|view| view.task.is_alive()) {
                // The first failure is more useful than a failure to wait for the removal.
                let _ = one_off.wait_removed().await;
            }
            Err(failure)
        }
    }
}

/// Builds the images of the service and its dependencies.
async fn build_images(
    args: &Args,
    loaded: &Loaded,
    client: &mut Client,
    output: &Output,
) -> Outcome<RunImages> {
    if args.image.is_some() {
        return Ok(RunImages::default());
    }
    let project = project::project(loaded)?;
    let services = project
        .services
        .keys()
        .filter(|name| !args.no_deps || **name == *args.service());
    let images = NeededImages {
        loaded,
        services: services.cloned().collect(),
        options: &args.build.options(args.pull.clone()),
        dry_run: false,
    };
    RunImages::ensure(&images, client, output).await
}

/// Returns a suffix that makes the name of a container unique.
pub(super) fn random_suffix() -> Outcome<String> {
    let bytes = host_ops::random::bytes::<6>().doing(|| "cannot generate a name".to_owned())?;
    Ok(client::api::hex::encode(&bytes))
}

fn overrides(args: &Args, global: &Global) -> Outcome<RunOverrides> {
    let tty = !args.no_tty && terminal::interactive();
    Ok(RunOverrides {
        image: args.image.clone(),
        command: args.command().to_vec(),
        entrypoint: args.entrypoint.clone(),
        env: project::resolve_env_flags(global, &args.env)?,
        labels: args.label.clone(),
        volumes: args.volume.clone(),
        publish: args.publish.clone(),
        cap_add: args.cap_add.clone(),
        cap_drop: args.cap_drop.clone(),
        user: args.user.clone(),
        workdir: args.workdir.clone(),
        pull: args.pull.clone(),
        name: args.name.clone(),
        tty,
        stdin: args.interactive,
        service_ports: args.service_ports,
        use_aliases: args.use_aliases,
        auto_remove: args.rm,
        provider_variables: ProviderVariables::default(),
    })
}

/// Catches a stack name, which `-p` means after most other commands. The Compose parser checks real ports.
fn parse_publish(text: &str) -> Result<String, String> {
    match text.starts_with(char::is_alphabetic) && !text.contains(':') {
        true => Err(format!(
            "expected a port; to select a stack, write `orc -p {text} run`"
        )),
        false => Ok(text.to_owned()),
    }
}

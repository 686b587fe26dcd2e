//! `RUN`: runs a command in a container with the files of the previous step.

use api::node::BuildLimit;
use dockerfile::{Command, Diagnostic, ImageConfig, Run, Step};
use images::{CommitOptions, NewConfig};
use runtime::{Attached, ContainerConfig, Ulimit};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::failure::explain_missing_shell;
use super::mask::Mask;
use super::mounts::Held;
use super::{Build, Built, CACHE, cancelled, config, failed, key, locked};
use crate::core::translate::files::read_only_file;
use crate::limits::READ_BYTES;

/// Package managers need these in addition to what orc gives every container. Docker grants them by default.
const CAPABILITIES: [&str; 7] = [
    "AUDIT_WRITE",
    "FSETID",
    "MKNOD",
    "NET_RAW",
    "SETFCAP",
    "SETPCAP",
    "SYS_CHROOT",
];
/// Where a script from a heredoc appears in the container.
const SCRIPT: &str = "/dev/orc-build-script";
/// The same as in Docker, because some programs write it into their results.
const HOSTNAME: &str = "buildkitsandbox";

impl Build {
    /// Runs the command and returns the id of the image with its changes.
    pub(super) async fn run(
        &self,
        step: &Step,
        stage: usize,
        run: &Run,
        built: &Built,
        name: &str,
    ) -> Result<String, Diagnostic> {
        super::platform::check_emulator(&built.programs, step.location)?;
        let id = self.builder.new_id();
        let recorded = self.builder.record(&id);
        let _running = recorded.map_err(|error| failed(step, &error))?;
        let (mut held, mut has_started) = (Held::default(), false);
        let result = async {
            let mut config = self
                .container(&id, step, run, &built.files, &mut held)
                .await?;
            self.add_network((step, stage), run, &mut config).await?;
            self.prepare_caches(&built.files, step, run, &held).await?;
            let mounts = config.mounts.iter().map(|mount| &mount.target);
            let targets: Vec<String> = mounts
                .chain(config.files.iter().map(|file| &file.target))
                .cloned()
                .collect();
            let started = self.start(config).await;
            let attached = started
                .map_err(|error| explain_missing_shell(failed(step, &error), run, &built.base))?;
            has_started = true;
            self.wait(&id, (step, stage), run, attached, &held).await?;
            let images = &self.builder.images;
            tokio::task::block_in_place(|| images.remove_mount_points(&built.files, &id, &targets))
                .map_err(|error| failed(step, &error))?;
            self.commit(&id, name)
                .await
                .map_err(|error| failed(step, &error))
        }
        .await;
        let removed = self.builder.runtime.remove(&id).await;
        if result.is_err() && has_started && !self.is_stopped() {
            self.keep_state(stage, run, built);
        }
        let image = result?;
        removed.map_err(|error| failed(step, &error))?;
        Ok(image)
    }

    /// Creates an image with the files and variables that a failed command had, so that users can examine them.
    fn keep_state(&self, stage: usize, run: &Run, built: &Built) {
        let files = &built.files;
        let config = ImageConfig {
            env: run.env.clone(),
            user: run.user.clone(),
            working_dir: run.working_dir.clone(),
            ..ImageConfig::default()
        };
        let config = config::to_json(&config);
        let key = key(&["failed", files, &serde_json::json!(config).to_string()]);
        let new = NewConfig {
            name: format!("{CACHE}:{key}"),
            created: self.request.created.clone(),
            config,
            history: Vec::new(),
            processor: built.processor.clone(),
        };
        // The build has failed already. Without this image, only `--shell` does not work.
        let kept = tokio::task::block_in_place(|| self.builder.images.configure(files, &new));
        *locked(&self.failed_state) = kept.ok().map(|image| (stage, image));
    }

    async fn start(&self, config: ContainerConfig) -> Result<Attached, runtime::Error> {
        let (runtime, id) = (&self.builder.runtime, config.id.clone());
        runtime.create(config).await?;
        let attached = runtime.attach_before_start(&id, runtime::AttachInput::None, None)?;
        runtime.start(&id).await?;
        Ok(attached)
    }

    /// Forwards the output until the command exits or the build stops.
    async fn wait(
        &self,
        id: &str,
        (step, stage): (&Step, usize),
        run: &Run,
        attached: Attached,
        held: &Held,
    ) -> Result<(), Diagnostic> {
        let (_, stdout, stderr, _connection) = attached.into_parts();
        let exit = self
            .builder
            .runtime
            .wait_exit(id)
            .map_err(|error| failed(step, &error))?;
        let all = futures_util::future::join3(
            exit,
            self.forward(stage, stdout, held),
            self.forward(stage, stderr, held),
        );
        let exit = tokio::select! {
            (exit, (), ()) = all => exit.map_err(|error| failed(step, &error))?,
            () = self.stopped() => return Err(cancelled(step)),
        };
        self.check_exit(step, run, &exit)
    }

    async fn forward(&self, stage: usize, mut stream: impl AsyncRead + Unpin, held: &Held) {
        let (mut buffer, mut mask) = (vec![0; READ_BYTES], Mask::new(&held.secrets));
        loop {
            let count = stream.read(&mut buffer).await.unwrap_or(0);
            let shown = mask.apply(&buffer[..count]);
            if !shown.is_empty() {
                self.output(stage, shown).await;
            }
            if count == 0 {
                return;
            }
        }
    }

    async fn commit(&self, id: &str, name: &str) -> Result<String, runtime::Error> {
        let options = CommitOptions {
            created: self.request.created.clone(),
            move_files: true,
            reference: Some(name.to_owned()),
            ..CommitOptions::default()
        };
        self.builder.runtime.commit(id, options, false).await
    }

    async fn container(
        &self,
        id: &str,
        step: &Step,
        run: &Run,
        files: &str,
        held: &mut Held,
    ) -> Result<ContainerConfig, Diagnostic> {
        let mut config = ContainerConfig {
            id: id.to_owned(),
            name: "build".to_owned(),
            image: files.to_owned(),
            env: run.env.clone(),
            // The address of a proxy may contain a password.
            secret_env: run.proxies.clone().into_iter().collect(),
            working_dir: Some(run.working_dir.clone()).filter(|path| !path.is_empty()),
            user: Some(run.user.clone()).filter(|user| !user.is_empty()),
            hostname: HOSTNAME.to_owned(),
            volatile: true,
            privileged: run.insecure,
            cap_add: CAPABILITIES.iter().map(|name| (*name).to_owned()).collect(),
            ulimits: self.request.limits.iter().map(limit).collect(),
            ..ContainerConfig::default()
        };
        // The build has its own log, without secrets.
        config.log.disabled = true;
        config.resources.memory_bytes = Some(self.request.memory_bytes).filter(|bytes| *bytes > 0);
        config.resources.shm_bytes = Some(self.request.shm_bytes).filter(|bytes| *bytes > 0);
        config.resources.oom_score_adj = Some(crate::limits::BUILD_OOM_SCORE_ADJ);
        config.cgroup_parent =
            self.restriction
                .as_ref()
                .map(|restriction| match restriction.is_for_preview() {
                    true => runtime::PREVIEW_GROUP.to_owned(),
                    false => runtime::CONFINED_GROUP.to_owned(),
                });
        match &run.command {
            Command::Arguments(args) => config.args.clone_from(args),
            Command::Script(text) => {
                config.args = vec![SCRIPT.to_owned()];
                config
                    .files
                    .push(read_only_file(SCRIPT, text.clone().into_bytes(), 0o755));
            }
        }
        if run.insecure {
            self.require("security.insecure", "--security=insecure", step)?;
        }
        self.lock_caches(run, held).await;
        for mount in run.mounts.iter().enumerate() {
            self.add_mount(mount, &mut config, held).await?;
        }
        Ok(config)
    }

    /// Fails unless the user has allowed what a flag of `RUN` requests.
    pub(super) fn require(
        &self,
        entitlement: &str,
        flag: &str,
        step: &Step,
    ) -> Result<(), Diagnostic> {
        if self
            .request
            .entitlements
            .iter()
            .any(|given| given == entitlement)
        {
            return Ok(());
        }
        let problem = Diagnostic::error(
            step.location,
            format!("`{flag}` needs the entitlement `{entitlement}`"),
        );
        Err(problem.hint("add it to `build.entitlements`, or use `orc image build --allow`"))
    }
}

fn limit(limit: &BuildLimit) -> Ulimit {
    Ulimit {
        name: limit.name.clone(),
        soft: limit.soft,
        hard: limit.hard,
    }
}

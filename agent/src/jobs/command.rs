//! Runs the commands of jobs in running containers: those with `exec`, dumps, and the commands that load them.

use std::fs::File;
use std::io;

use cluster::TaskId;
use cluster::jobs::{Repository, Verdict};
use runtime::ExecConfig;
use tokio::io::AsyncWriteExt;
use tokio::process::ChildStdin;

use super::{Done, Failure, Work, command_failed, failed};
use crate::backend::{Command, ExecEvent};

impl Work {
    /// Records on the disk that a command begins. Fails if an earlier engine has begun it.
    pub(super) fn begin_once(&self, service: &str) -> Done<()> {
        let file = self.create_directory()?.join(format!("began-{service}"));
        match File::create_new(&file) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(Failure {
                verdict: Verdict::Unknown,
                ..failed("the engine on its node restarted during the run")
            }),
            created => {
                created?;
                Ok(file
                    .ancestors()
                    .take(3)
                    .try_for_each(host_ops::file::sync_parent)?)
            }
        }
    }

    pub(super) async fn start_command(
        &self,
        task: TaskId,
        args: Vec<String>,
        stdin: bool,
    ) -> Done<Box<dyn Command>> {
        let (runtime, id) = (&self.node.runtime, task.to_string());
        let _moving = runtime.moving(&id).await;
        if runtime.is_paused(&id) {
            return Err(failed("the container is paused"));
        }
        Ok(runtime
            .exec(
                &id,
                ExecConfig {
                    args,
                    stdin,
                    ..ExecConfig::default()
                },
            )
            .await?)
    }

    /// Waits until a command has succeeded. Its output goes to `data` if that is given. Returns the bytes of that output.
    pub(super) async fn finish_command(
        &self,
        mut command: Box<dyn Command>,
        mut data: Option<&mut ChildStdin>,
    ) -> Done<usize> {
        let (mut output, mut count) = (self.output(), 0);
        loop {
            match (command.next().await?, &mut data) {
                (ExecEvent::Stdout(bytes), Some(data)) => {
                    if data.write_all(&bytes).await.is_err() {
                        // The reader has ended, and its error is the one to report.
                        std::future::pending::<()>().await;
                    }
                    count += bytes.len();
                }
                (ExecEvent::Stdout(bytes) | ExecEvent::Stderr(bytes), _) => output.write(&bytes),
                (ExecEvent::Ended(0), _) => return Ok(count),
                (ExecEvent::Ended(code), _) => {
                    return Err(command_failed(format!(
                        "its command exited with code {code}"
                    )));
                }
            }
        }
    }

    pub(super) async fn exec(&self, task: TaskId, args: Vec<String>) -> Done<()> {
        self.begin_once(&self.job.service.service)?;
        let command = self.start_command(task, args, false).await?;
        self.finish_command(command, None).await.map(drop)
    }

    pub(super) async fn load(
        &self,
        task: TaskId,
        args: Vec<String>,
        (repository, snapshot): (Repository, &str),
    ) -> Done<()> {
        self.show("loading the dump".to_owned());
        let mut reading = self
            .restic(repository, "")
            .read(snapshot, backup::DUMP)
            .await?;
        let mut command = self.start_command(task, args, true).await?;
        let (mut dump, mut input) = reading
            .output()
            .zip(command.stdin())
            .ok_or_else(|| failed("the command has no input"))?;
        let feed = async move {
            let copy = async {
                let copied = tokio::io::copy(&mut dump, &mut input).await;
                copied.map_err(|_| failed("its command has not read the whole dump"))
            };
            // The input stays open until the dump is known to be whole, so that the command cannot commit a part.
            tokio::try_join!(copy, async { Ok(reading.finish().await?) })?;
            Ok::<_, Failure>(input.shutdown().await?)
        };
        tokio::try_join!(self.finish_command(command, None), feed).map(drop)
    }
}

//! The built-in back end, which calls the `runtime` crate.

use std::collections::BTreeMap;

use images::CommitOptions;
use images::copy::Tree;
use runtime::{
    AttachInput, ContainerConfig, ExecConfig, Exit, Found, LogQuery, PreStartCommand,
    ProcessStatus, Result, Runtime, Started, Stats, TtySize,
};

use super::exec_events::ExecEvents;
use super::{Attached, Backend, Command, ExitFuture, Files, Input, Lines};
use crate::forwarding::Forwarders;

/// The built-in runtime, with the forwarding of its containers' logs. Docker has its own log drivers.
#[derive(Clone)]
pub(crate) struct Native {
    pub(crate) runtime: Runtime,
    pub(crate) forwarders: Forwarders,
}

#[tonic::async_trait]
impl Backend for Native {
    async fn list(&self) -> Result<Vec<Found>> {
        self.runtime.list().await
    }

    fn has_ceilings(&self) -> bool {
        true
    }

    async fn config(&self, id: &str) -> Result<Option<ContainerConfig>> {
        self.runtime.config(id).await
    }

    async fn has_oci_runtime(&self, name: &str) -> bool {
        self.runtime.has_oci_runtime(name)
    }

    async fn hold_netns(
        &self,
        id: &str,
        _: &str,
        users: Option<runtime::UserNamespace>,
    ) -> Result<Option<std::path::PathBuf>> {
        match users {
            Some(wanted) => self.runtime.hold_netns(id, wanted).await,
            None => Ok(None),
        }
    }

    async fn release_netns(&self, id: &str) -> Result<()> {
        self.runtime.release_netns(id).await
    }

    async fn create(&self, config: ContainerConfig) -> Result<()> {
        let driver = config.log.driver.as_ref();
        let checked = match driver.and_then(|driver| driver.refusal.clone()) {
            Some(refusal) => Err(refusal),
            None => self.forwarders.prepare(&config).await,
        };
        if let Err(reason) = checked {
            return Err(runtime::Error::Invalid {
                id: config.id,
                reason,
            });
        }
        self.runtime.create(config).await
    }

    async fn check(&self, id: &str, has_final_mounts: bool) -> Result<()> {
        self.runtime.check(id, has_final_mounts).await
    }

    async fn start(&self, id: &str) -> Result<Started> {
        self.forwarders.begin(id).await;
        let started = self.runtime.start(id).await?;
        // The removal of this container tries again.
        let _ = self.runtime.stop_pre_start(id).await;
        Ok(started)
    }

    fn wait_exit(&self, id: &str) -> Result<ExitFuture> {
        let exit = self.runtime.wait_exit(id)?;
        let forwarders = self.forwarders.clone();
        let id = id.to_owned();
        Ok(Box::pin(async move {
            let exit = exit.await?;
            forwarders.flush(&id).await;
            Ok(exit)
        }))
    }

    async fn wait_main_process(&self, id: &str) -> Result<()> {
        // The report of the exit lets the services that this one depends on stop, and one of them may be its collector.
        match self.forwarders.is_forwarding(id) {
            true => self.wait_exit(id)?.await.map(drop),
            false => self.runtime.wait_main_process(id).await,
        }
    }

    async fn signal(&self, id: &str, signal: i32) -> Result<()> {
        self.runtime.signal(id, signal).await
    }

    async fn kill_all(&self, id: &str) -> Result<()> {
        self.runtime.kill_all(id).await
    }

    async fn pause(&self, id: &str) -> Result<()> {
        self.runtime.pause(id).await
    }

    async fn unpause(&self, id: &str) -> Result<()> {
        self.runtime.unpause(id).await
    }

    fn is_paused(&self, id: &str) -> bool {
        self.runtime.is_paused(id)
    }

    async fn moving(&self, id: &str) -> runtime::Moving {
        self.runtime.moving(id).await
    }

    async fn prepare_freeze(&self, id: &str) -> Result<runtime::Frozen> {
        self.runtime.prepare_freeze(id).await
    }

    async fn remove(&self, id: &str) -> Result<()> {
        self.forwarders.detach(id).await;
        self.runtime.remove(id).await
    }

    async fn run_pre_start(&self, id: &str, before: PreStartCommand) -> Result<Exit> {
        self.forwarders.begin(id).await;
        self.runtime.run_pre_start(id, before).await
    }

    async fn set_limits(&self, id: &str, limits: runtime::Resources) -> Result<()> {
        self.runtime.set_limits(id, limits).await
    }

    async fn stop_pre_start(&self, id: &str) -> Result<()> {
        self.runtime.stop_pre_start(id).await
    }

    async fn exec(&self, id: &str, config: ExecConfig) -> Result<Box<dyn Command>> {
        Ok(Box::new(ExecEvents::new(
            self.runtime.exec(id, config).await?,
        )))
    }

    async fn attach(
        &self,
        id: &str,
        stdin: AttachInput,
        size: Option<TtySize>,
        before_start: bool,
    ) -> Result<Attached> {
        let attached = match before_start {
            true => self.runtime.attach_before_start(id, stdin, size)?,
            false => self.runtime.attach(id, stdin, size).await?,
        };
        let (stdin, stdout, stderr, connection) = attached.into_parts();
        Ok(Attached {
            stdin: stdin.map(|stream| Box::new(stream) as Input),
            stdout: Box::new(stdout),
            stderr: Box::new(stderr),
            _connection: Box::new(connection),
        })
    }

    async fn api_socket(&self, id: &str) -> Result<Option<std::os::unix::net::UnixListener>> {
        self.runtime.api_socket(id).await
    }

    async fn resize(&self, id: &str, size: TtySize) -> Result<()> {
        self.runtime.resize(id, size).await
    }

    fn logs(&self, id: &str, query: LogQuery) -> Lines {
        Box::pin(self.runtime.logs(id, query))
    }

    fn search_log(&self, id: &str, query: LogQuery, search: runtime::LogSearch) -> Lines {
        Box::pin(self.runtime.search_log(id, query, search))
    }

    async fn copy_log(&self, id: &str, to: runtime::LogCopy) -> Result<()> {
        self.runtime.copy_log(id, to).await
    }

    async fn processes(&self, id: &str) -> Result<Vec<ProcessStatus>> {
        self.runtime.processes(id).await
    }

    async fn stats(&self, ids: Vec<String>) -> BTreeMap<String, Stats> {
        self.runtime.stats(ids).await
    }

    async fn files(&self, id: &str) -> Result<Box<dyn Files>> {
        Ok(Box::new(self.runtime.files(id).await?))
    }

    async fn owner_of_files(&self, id: &str, root: std::os::fd::OwnedFd) -> Result<(u32, u32)> {
        self.runtime.owner_of_files(id, root).await
    }

    async fn changes(&self, id: &str) -> Result<Vec<runtime::Change>> {
        self.runtime.changes(id).await
    }

    async fn commit(&self, id: &str, changes: CommitOptions, pause: bool) -> Result<String> {
        self.runtime.commit(id, changes, pause).await
    }
}

impl Files for runtime::ContainerFiles {
    fn tree(&self) -> &Tree {
        &self.tree
    }
}

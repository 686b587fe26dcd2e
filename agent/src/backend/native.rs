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

#[tonic::async_trait]
impl Backend for Runtime {
    async fn list(&self) -> Result<Vec<Found>> {
        Runtime::list(self).await
    }

    async fn has_oci_runtime(&self, name: &str) -> bool {
        Runtime::has_oci_runtime(self, name)
    }

    async fn hold_netns(
        &self,
        id: &str,
        _: &str,
        users: Option<runtime::UserNamespace>,
    ) -> Result<Option<std::path::PathBuf>> {
        match users {
            Some(wanted) => Runtime::hold_netns(self, id, wanted).await,
            None => Ok(None),
        }
    }

    async fn release_netns(&self, id: &str) -> Result<()> {
        Runtime::release_netns(self, id).await
    }

    async fn create(&self, config: ContainerConfig) -> Result<()> {
        if let Some(reason) = config
            .log
            .driver
            .as_ref()
            .and_then(|driver| driver.refusal.clone())
        {
            return Err(runtime::Error::Invalid {
                id: config.id,
                reason,
            });
        }
        Runtime::create(self, config).await
    }

    async fn check(&self, id: &str, has_final_mounts: bool) -> Result<()> {
        Runtime::check(self, id, has_final_mounts).await
    }

    async fn start(&self, id: &str) -> Result<Started> {
        Runtime::start(self, id).await
    }

    fn wait_exit(&self, id: &str) -> Result<ExitFuture> {
        Ok(Box::pin(Runtime::wait_exit(self, id)?))
    }

    async fn wait_main_process(&self, id: &str) -> Result<()> {
        Runtime::wait_main_process(self, id).await
    }

    async fn signal(&self, id: &str, signal: i32) -> Result<()> {
        Runtime::signal(self, id, signal).await
    }

    async fn kill_all(&self, id: &str) -> Result<()> {
        Runtime::kill_all(self, id).await
    }

    async fn pause(&self, id: &str) -> Result<()> {
        Runtime::pause(self, id).await
    }

    async fn unpause(&self, id: &str) -> Result<()> {
        Runtime::unpause(self, id).await
    }

    fn is_paused(&self, id: &str) -> bool {
        Runtime::is_paused(self, id)
    }

    async fn moving(&self, id: &str) -> runtime::Moving {
        Runtime::moving(self, id).await
    }

    async fn prepare_freeze(&self, id: &str) -> Result<runtime::Frozen> {
        Runtime::prepare_freeze(self, id).await
    }

    async fn remove(&self, id: &str) -> Result<()> {
        Runtime::remove(self, id).await
    }

    async fn run_pre_start(&self, id: &str, before: PreStartCommand) -> Result<Exit> {
        Runtime::run_pre_start(self, id, before).await
    }

    async fn set_limits(&self, id: &str, limits: runtime::Resources) -> Result<()> {
        Runtime::set_limits(self, id, limits).await
    }

    async fn stop_pre_start(&self, id: &str) -> Result<()> {
        Runtime::stop_pre_start(self, id).await
    }

    async fn exec(&self, id: &str, config: ExecConfig) -> Result<Box<dyn Command>> {
        Ok(Box::new(ExecEvents::new(
            Runtime::exec(self, id, config).await?,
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
            true => self.attach_before_start(id, stdin, size)?,
            false => Runtime::attach(self, id, stdin, size).await?,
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
        Runtime::api_socket(self, id).await
    }

    async fn resize(&self, id: &str, size: TtySize) -> Result<()> {
        Runtime::resize(self, id, size).await
    }

    fn logs(&self, id: &str, query: LogQuery) -> Lines {
        Box::pin(Runtime::logs(self, id, query))
    }

    fn search_log(&self, id: &str, query: LogQuery, search: runtime::LogSearch) -> Lines {
        Box::pin(Runtime::search_log(self, id, query, search))
    }

    async fn copy_log(&self, id: &str, to: runtime::LogCopy) -> Result<()> {
        Runtime::copy_log(self, id, to).await
    }

    async fn processes(&self, id: &str) -> Result<Vec<ProcessStatus>> {
        Runtime::processes(self, id).await
    }

    async fn stats(&self, ids: Vec<String>) -> BTreeMap<String, Stats> {
        Runtime::stats(self, ids).await
    }

    async fn files(&self, id: &str) -> Result<Box<dyn Files>> {
        Ok(Box::new(Runtime::files(self, id).await?))
    }

    async fn owner_of_files(&self, id: &str, root: std::os::fd::OwnedFd) -> Result<(u32, u32)> {
        Runtime::owner_of_files(self, id, root).await
    }

    async fn changes(&self, id: &str) -> Result<Vec<runtime::Change>> {
        Runtime::changes(self, id).await
    }

    async fn commit(&self, id: &str, changes: CommitOptions, pause: bool) -> Result<String> {
        Runtime::commit(self, id, changes, pause).await
    }
}

impl Files for runtime::ContainerFiles {
    fn tree(&self) -> &Tree {
        &self.tree
    }
}

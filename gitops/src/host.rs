//! Reads the environment files, secrets and configs that stacks name by an absolute path.
//!
//! A file stays with the manager on which it was found first, so that another leader changes no value.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use client::Client;
use client::failure::{Failure, Outcome};
use cluster::{HostFile, NodeId, NodeState, Role, Source, State};
use tokio::runtime::Handle;

use crate::limits::{HOST_FILE_TIMEOUT, HOST_FILES};
use crate::{Follower, sha256};

/// The content of a file with its origin; `None` if no manager has it.
type Content = Option<(HostFile, Vec<u8>)>;

/// The files of the host, each read once.
pub(crate) struct HostFiles {
    /// The way to the managers, or the reason why the source cannot read their files.
    access: Result<Follower, String>,
    /// The managers with their names, and whether they are ready.
    managers: BTreeMap<NodeId, (String, bool)>,
    known: BTreeMap<String, HostFile>,
    found: RefCell<BTreeMap<String, Result<Content, String>>>,
}

impl HostFiles {
    pub(crate) fn of(state: &State, source: &Source, follower: Follower) -> Self {
        let access = match source.settings.restricted {
            true => Err("it is outside the repository, and the source is restricted".to_owned()),
            false => Ok(follower),
        };
        let nodes = state.nodes.values();
        let managers =
            nodes.filter(|node| state.cluster.is_none() || node.member.role == Role::Manager);
        Self {
            access,
            managers: managers
                .map(|node| {
                    (
                        node.id,
                        (node.name().to_owned(), node.state == NodeState::Ready),
                    )
                })
                .collect(),
            known: source.host_files.clone(),
            found: RefCell::default(),
        }
    }

    /// Returns the content of a file. This blocks.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let (path, mut found) = (path.display().to_string(), self.found.borrow_mut());
        if found.len() >= HOST_FILES && !found.contains_key(&path) {
            let message = format!("a source can read {HOST_FILES} files of the host");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let content = found.entry(path).or_insert_with_key(|path| {
            let follower = self.access.as_ref().map_err(String::clone)?;
            Handle::current()
                .block_on(self.fetch(follower, path))
                .map_err(Failure::in_one_line)
        });
        match content {
            Ok(Some((_, content))) => Ok(content.clone()),
            Ok(None) => Err(rustix::io::Errno::NOENT.into()),
            Err(reason) => Err(io::Error::new(io::ErrorKind::InvalidInput, reason.clone())),
        }
    }

    /// Returns a text that changes whenever the file does.
    pub(crate) fn id(&self, path: &Path) -> String {
        self.read(path)
            .map_or_else(|error| error.to_string(), |content| sha256(&content))
    }

    async fn fetch(&self, follower: &Follower, path: &str) -> Outcome<Content> {
        let mut client = follower.client().await?;
        let (known, own) = (self.known.get(path), client.node_id().await?);
        let home = known
            .map(|known| known.node)
            .filter(|node| self.managers.contains_key(node));
        let mut nodes: Vec<_> = self.managers.keys().copied().collect();
        nodes.sort_by_key(|node| (Some(*node) != home, *node != own));
        let mut is_deleted = false;
        for node in nodes {
            match self.ask(&client, node, own, path).await.transpose()? {
                Some(Some(content)) => {
                    let digest = sha256(&content);
                    if known.is_none_or(|known| known.digest != digest) {
                        client.put_blob(&content).await?;
                    }
                    return Ok(Some((HostFile { node, digest }, content)));
                }
                None if Some(node) == home => break,
                _ => is_deleted |= Some(node) == home,
            }
        }
        let Some(known) = known.filter(|_| !is_deleted) else {
            return Ok(None);
        };
        let stored = follower.0.sources.blob(&known.digest).await;
        Ok(Some((
            known.clone(),
            stored.map_err(|status| Failure::new(status.message()))?,
        )))
    }

    /// Returns a manager's answer, unless it is silent.
    async fn ask(
        &self,
        client: &Client,
        node: NodeId,
        own: NodeId,
        path: &str,
    ) -> Option<Outcome<Option<Vec<u8>>>> {
        let mut client = match &self.managers[&node] {
            _ if node == own => client.clone(),
            (name, true) => client.on_answering(node, name).await.ok()?,
            (_, false) => return None,
        };
        tokio::time::timeout(HOST_FILE_TIMEOUT, client.read_host_file(path))
            .await
            .ok()
    }

    /// Returns the files that the state must remember. With `keeps_known`, it forgets none.
    pub(crate) fn to_record(&self, keeps_known: bool) -> BTreeMap<String, HostFile> {
        let mut files = self.known.clone();
        files.retain(|_, _| keeps_known);
        for (path, found) in self.found.borrow().iter() {
            if let Ok(Some((file, _))) = found {
                files.insert(path.clone(), file.clone());
            }
        }
        files
    }
}

#[cfg(test)]
impl HostFiles {
    pub(crate) fn refused() -> Self {
        Self {
            access: Err("the source is restricted".to_owned()),
            managers: BTreeMap::new(),
            known: BTreeMap::new(),
            found: RefCell::default(),
        }
    }
}

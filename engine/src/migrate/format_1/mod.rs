//! Migrates format 1, which only single machines had. Containers keep running; images, volumes and logs stay as they are.
//!
//! The new directory of the manager is built inside the directory for copies, and the last step exchanges it with the old
//! one. All steps before can be repeated, so the next engine completes a migration that was killed.

mod decisions;
mod log;
mod names;
mod refusals;
mod replay;
mod requests;

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use client::engine::dirs::Dirs;
use client::engine::lock::private_dir;
use client::failure::{Context, Outcome};
use cluster::{Node, NodeId, NodeState, State, Timestamp};
use manager::Backup;
use redb::TableDefinition;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::Value;

use super::write;
use crate::membership::import::remove_directory;

/// The directory for the old versions of rewritten files, in the data directory.
const COPIES: &str = "format-1";

/// Does the same as `serde_json::from_value`, which would put a second reader for each type into the program.
fn from_value<T: serde::de::DeserializeOwned>(value: Value) -> serde_json::Result<T> {
    serde_json::from_slice(&serde_json::to_vec(&value)?)
}

pub(super) fn migrate(dirs: &Dirs, node: NodeId) -> Outcome {
    let (manager, copies) = (dirs.manager(), dirs.data.join(COPIES));
    let new = copies.join("manager");
    let content = read_manager(&manager, node)?;
    remove_directory(&new)?;
    let creating = || format!("cannot create `{}`", new.display());
    manager::create_with_state(&new, node, content).doing(creating)?;
    // The old release would take the new directory for an empty one, and remove containers that it cannot read. It
    // fails before that if this is not a file.
    private_dir(&new.join("log.seal"))?;
    migrate_agent(&dirs.data.join("agent.redb"), &copies)?;
    for container in entries(&dirs.data.join("containers"))? {
        let id = container.file_name().unwrap_or_default();
        migrate_container(
            &container,
            &dirs.run.join("c").join(id),
            &copies.join("containers").join(id),
        )?;
    }
    let exchange = || {
        let data = File::open(&dirs.data)?;
        rustix::fs::syncfs(&data)?;
        renameat_with(CWD, &new, CWD, &manager, RenameFlags::EXCHANGE)?;
        data.sync_all()
    };
    exchange().doing(|| format!("cannot replace `{}`", manager.display()))?;
    tracing::info!(
        "migrated the data from format 1; the old files are in `{}`",
        copies.display()
    );
    Ok(())
}

/// Returns the state after the whole log, and the contents of secrets and configs.
fn read_manager(directory: &Path, id: NodeId) -> Outcome<Backup> {
    let log = log::read(directory)?;
    let replayed = replay::replay(&log)?;
    let (description, lease, member, version) = Default::default();
    let mut node = Node {
        id,
        description,
        state: NodeState::Ready,
        lease,
        member,
        version,
    };
    // The scheduler may run before the agent has described its machine.
    node.description = replayed.machine;
    let mut blobs = Vec::new();
    for path in entries(&directory.join("blobs"))? {
        blobs.extend(read(&path)?);
    }
    Ok(Backup {
        state: State::from_format_1(node, replayed.objects, Timestamp(client::now_ms())),
        blobs,
    })
}

/// Keeps the records of starts. The manager sends the assignments again.
fn migrate_agent(path: &Path, copies: &Path) -> Outcome {
    if keep_copy(path, copies)?.is_none() {
        return Ok(());
    }
    let rewrite = || -> Result<(), redb::Error> {
        let database = redb::Database::create(path)?;
        let transaction = database.begin_write()?;
        transaction.delete_table(TableDefinition::<&str, &[u8]>::new("assigned"))?;
        transaction
            .open_table(TableDefinition::<&str, u64>::new("about"))?
            .insert("format", 2)?;
        Ok(transaction.commit()?)
    };
    rewrite().doing(|| format!("cannot write `{}`", path.display()))
}

fn migrate_container(durable: &Path, run: &Path, copies: &Path) -> Outcome {
    let rewrite = |path: PathBuf| -> Outcome<Value> {
        let old = keep_copy(&path, copies)?;
        // A file that is not JSON belongs to a container whose creation was interrupted.
        let Some(mut value) = old.and_then(|bytes| serde_json::from_slice(&bytes).ok()) else {
            return Ok(Value::Null);
        };
        names::container_file(&mut value);
        write(&path, value.to_string().as_bytes()).map(|()| value)
    };
    rewrite(run.join("shim.json"))?;
    rewrite(run.join("bundle.json"))?;
    let stored = rewrite(durable.join("config.json"))?;
    // Writable files like `/etc/hosts` are on the disk now, where the next start looks for them.
    for (index, file) in stored["config"]["files"]
        .as_array()
        .into_iter()
        .flatten()
        .enumerate()
    {
        let [old, new] = [run, durable].map(|parent| parent.join(format!("files/{index}")));
        if file["writable"] == true && old.exists() {
            private_dir(&durable.join("files"))?;
            fs::copy(&old, &new).doing(|| format!("cannot copy `{}`", old.display()))?;
        }
    }
    Ok(())
}

/// Copies a file into a directory, unless an earlier attempt did. Returns its content; `None` if it does not exist.
fn keep_copy(path: &Path, copies: &Path) -> Outcome<Option<Vec<u8>>> {
    let (content, copy) = (
        read(path)?,
        copies.join(path.file_name().unwrap_or_default()),
    );
    if let Some(content) = content.as_ref().filter(|_| !copy.exists()) {
        private_dir(copies)?;
        write(&copy, content)?;
    }
    Ok(content)
}

fn read(path: &Path) -> Outcome<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read
            .map(Some)
            .doing(|| format!("cannot read `{}`", path.display())),
    }
}

fn entries(directory: &Path) -> Outcome<Vec<PathBuf>> {
    match fs::read_dir(directory).and_then(|all| all.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.doing(|| format!("cannot list `{}`", directory.display())),
    }
}

#[cfg(test)]
mod tests;

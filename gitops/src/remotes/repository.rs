//! The local copy of a repository. It has only the history that signatures need, and only grows, so a fetched commit stays readable. A copy that is
//! too large or damaged is replaced by a new one, and removed with its last snapshot.

use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Arc, OnceLock};

use cluster::Commit;
use tempfile::TempDir;

use super::access::Access;
use super::error::CheckError;
use super::program::{git, printable};
use super::refs::Target;
use crate::files::{Consumer, Contents, Entry, Kind, Tree};
use crate::limits::{
    COMMIT_ENTRIES, COPY_SLACK_BYTES, FETCH_BYTES, FETCH_SIZE_PERIOD, FETCH_TIMEOUT,
    HISTORY_DEPTHS, PATH_DEPTH,
};
use crate::snapshot::temporary_directory;

/// The ref of the last fetched commit. With it, the server sends only the files that have changed.
pub(super) const NEWEST: &str = "refs/newest";

/// The local copy of a repository.
pub(crate) struct Repository {
    directory: TempDir,
    /// Its size after the first fetch.
    first_bytes: OnceLock<u64>,
}

impl Repository {
    /// Creates an empty copy that can hold the target.
    pub(super) async fn create(
        data: &Path,
        access: &Access,
        target: &Target,
    ) -> Result<Self, CheckError> {
        let new = Self {
            directory: temporary_directory(data)?,
            first_bytes: OnceLock::new(),
        };
        let mut init = vec!["init", "-q", "--bare", "--template="];
        init.extend(host_ops::git::object_format(&target.commit));
        new.run(access, &init).await?;
        Ok(new)
    }

    /// Like [`Self::fetch`], but gives up as soon as the copy has more than `limit` bytes.
    pub(super) async fn fetch_within(
        &self,
        access: &Access,
        url: &str,
        target: &Target,
        limit: Option<u64>,
    ) -> Result<Commit, CheckError> {
        let Some(limit) = limit else {
            return self.fetch(access, url, target).await;
        };
        // Git cannot limit the size of a fetch, so this watches the growing pack.
        let overflow = async {
            while self.bytes() <= limit {
                tokio::time::sleep(FETCH_SIZE_PERIOD).await;
            }
        };
        tokio::select! {
            result = self.fetch(access, url, target) => result,
            () = overflow => Err(CheckError::of_server(format!(
                "it is too large: the limit is {} GiB for a preview, and for all submodules of a commit",
                FETCH_BYTES >> 30
            ))),
        }
    }

    /// Fetches a commit. If its ref has moved meanwhile, the result is the newer commit.
    async fn fetch(
        &self,
        access: &Access,
        url: &str,
        target: &Target,
    ) -> Result<Commit, CheckError> {
        let (refspec, mut fetched) = (format!("+{}:{NEWEST}", target.name), NEWEST);
        match self
            .run(
                access,
                &["fetch", "-q", "--depth=1", "--no-tags", "--", url, &refspec],
            )
            .await
        {
            // Some servers refuse a commit that is not the tip of a ref.
            Err(_) if target.name == target.commit => {
                self.run(
                    access,
                    &[
                        "fetch",
                        "-q",
                        "--tags",
                        "--",
                        url,
                        "+refs/heads/*:refs/heads/*",
                    ],
                )
                .await?;
                fetched = &target.commit;
            }
            result => drop(result?),
        }
        self.first_bytes.get_or_init(|| self.bytes());
        let text = self
            .run(
                access,
                &[
                    "log",
                    "-1",
                    "--ignore-missing",
                    "--format=%H%n%ae%n%s",
                    fetched,
                    "--",
                ],
            )
            .await?;
        let mut lines = text.lines().map(printable);
        Ok(Commit {
            id: lines.next().ok_or_else(|| {
                CheckError::of_server(format!("commit `{}` does not exist", target.commit))
            })?,
            author: lines.next().unwrap_or_default(),
            subject: lines.next().unwrap_or_default(),
            reference: printable(target.short_name()),
        })
    }

    /// Fetches more and more history of some refs or commits, until a command of `git` succeeds. Returns whether it has.
    pub(super) async fn ask_history(
        &self,
        access: &Access,
        url: &str,
        tips: &[&str],
        question: &[&str],
    ) -> bool {
        for depth in HISTORY_DEPTHS {
            for tip in tips {
                let depth = format!("--depth={depth}");
                // If the fetch fails, the command below fails, too.
                let _ = (self.run(
                    access,
                    &["fetch", "-q", &depth, "--no-tags", "--", url, tip],
                ))
                .await;
            }
            if self.run(access, question).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn run(&self, access: &Access, args: &[&str]) -> Result<String, CheckError> {
        access.run(self.directory.path(), args, FETCH_TIMEOUT).await
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns whether old commits take so much space that a new copy is due.
    pub(super) fn is_too_large(&self) -> bool {
        self.first_bytes
            .get()
            .is_some_and(|first| self.bytes() > first + first / 2 + COPY_SLACK_BYTES)
    }

    /// Returns whether files of the copy were deleted or truncated.
    pub(crate) fn is_damaged(&self) -> bool {
        self.first_bytes
            .get()
            .is_some_and(|first| self.bytes() < *first)
    }

    pub(super) fn bytes(&self) -> u64 {
        let packs = std::fs::read_dir(self.directory.path().join("objects/pack"))
            .into_iter()
            .flatten();
        packs
            .filter_map(|pack| Some(pack.ok()?.metadata().ok()?.len().next_multiple_of(4096)))
            .sum()
    }

    /// Lists all entries of a commit. This blocks.
    pub(crate) fn tree(&self, commit: &str) -> io::Result<Tree> {
        let mut process = Process(
            git(
                self.directory.path(),
                &["ls-tree", "-r", "-t", "-l", "-z", commit],
            )
            .spawn()?,
        );
        let output = process.0.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let tree = parse_tree(BufReader::new(output.take(host_ops::git::OUTPUT_BYTES)))?;
        match process.0.wait()?.success() {
            true => Ok(tree),
            false => Err(io::Error::other(format!(
                "the list of the commit's files is larger than {} MiB, or its local copy is damaged",
                host_ops::git::OUTPUT_BYTES >> 20
            ))),
        }
    }

    /// Returns a reader for the files of all fetched commits.
    pub(crate) fn reader(self: &Arc<Self>) -> impl Contents + use<> {
        Reader {
            process: None,
            repository: self.clone(),
        }
    }
}

/// Reads the output of `git ls-tree -r -t -l -z`. Refuses trees that would make a checkout leave its directory.
fn parse_tree(listing: impl BufRead) -> io::Result<Tree> {
    let mut root = Entry {
        kind: Kind::Directory,
        id: String::new(),
        size: 0,
    };
    let mut tree = Tree::from([(PathBuf::new(), root.clone())]);
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    for line in listing.split(0) {
        let line = line?;
        // A few objects can repeat their subtrees without end.
        if tree.len() > COMMIT_ENTRIES
            || line.iter().filter(|byte| **byte == b'/').count() > PATH_DEPTH
        {
            return Err(io::Error::other(format!(
                "the commit has more than {COMMIT_ENTRIES} files, or more than {PATH_DEPTH} levels of directories"
            )));
        }
        hash.update(&line);
        let is_valid = |(path, _): &(&Path, Entry)| {
            let parent = path.parent().and_then(|parent| tree.get(parent));
            parent.is_some_and(|parent| parent.kind == Kind::Directory)
                && path
                    .components()
                    .all(|part| matches!(part, Component::Normal(_)))
                && !tree.contains_key(*path)
        };
        let invalid = || {
            io::Error::other(format!(
                "the commit has an invalid entry: {}",
                line.escape_ascii()
            ))
        };
        let (path, entry) = parse_entry(&line).filter(is_valid).ok_or_else(invalid)?;
        tree.insert(path.to_owned(), entry);
    }
    root.id = api::hex::encode(hash.finish().as_ref());
    tree.insert(PathBuf::new(), root);
    Ok(tree)
}

fn parse_entry(line: &[u8]) -> Option<(&Path, Entry)> {
    let mut parts = line.splitn(2, |byte| *byte == b'\t');
    let mut words = str::from_utf8(parts.next()?).ok()?.split_whitespace();
    let kind = match words.next()? {
        "040000" => Kind::Directory,
        "100755" => Kind::Executable,
        "120000" => Kind::Link,
        "160000" => Kind::Submodule,
        _ => Kind::File,
    };
    let (id, size) = (words.nth(1)?.to_owned(), words.next()?.parse().unwrap_or(0));
    Some((
        Path::new(OsStr::from_bytes(parts.next()?)),
        Entry { kind, id, size },
    ))
}

/// Ends a process when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited by itself.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Reads all files through one `git cat-file`.
struct Reader {
    process: Option<Process>,
    repository: Arc<Repository>,
}

impl Contents for Reader {
    fn stream(&mut self, _: &Path, entry: &Entry, consume: Consumer<'_>) -> io::Result<()> {
        // After an error, the process is dropped together with the rest of its answer.
        let mut process = match self.process.take() {
            Some(process) => process,
            None => Process(
                git(self.repository.directory.path(), &["cat-file", "--batch"])
                    .stdin(Stdio::piped())
                    .spawn()?,
            ),
        };
        let pipes = process.0.stdin.as_mut().zip(process.0.stdout.as_mut());
        let (input, output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        input.write_all(format!("{}\n", entry.id).as_bytes())?;
        let (mut output, mut header) = (BufReader::new(output), String::new());
        output.read_line(&mut header)?;
        if header != format!("{} blob {}\n", entry.id, entry.size) {
            return Err(io::Error::other(
                "the local copy of the repository is damaged",
            ));
        }
        let mut content = output.take(entry.size);
        consume(&mut content)?;
        io::copy(&mut content, &mut io::sink())?;
        // The final line break shows that the content was complete.
        content.into_inner().read_exact(&mut [0])?;
        self.process = Some(process);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_trees_are_refused() {
        let check = |listing: &str, expect: bool| {
            let tree = parse_tree(listing.replace('|', "\0").as_bytes());
            assert_eq!(tree.is_ok(), expect, "{listing}");
        };
        check("040000 tree 1 -\ta|100755 blob 2 7\ta/b\tc\n|", true);
        check("040000 tree 1 -\t..|", false);
        let wide = (0..=COMMIT_ENTRIES).map(|name| format!("040000 tree 1 -\t{name}|"));
        check(&String::from_iter(wide), false);
        let deep = (1..PATH_DEPTH + 3)
            .map(|depth| format!("040000 tree 1 -\t{}|", vec!["d"; depth].join("/")));
        check(&String::from_iter(deep), false);
        check("100644 blob 1 1\t/etc/passwd|", false);
        check("120000 blob 1 1\ta|100644 blob 2 1\ta/b|", false);
        check("040000 tree 1 -\ta|120000 blob 2 1\ta|", false);
    }
}

//! Restores the files and images of a bundle.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use digest_io::IoWrapper;
use dockerfile::IgnoreFile;
use sha2::{Digest, Sha256};

use super::{CHECKED_FROM, CHECKSUM, FILES, INDEX, Index, Shown, VERSION};
use crate::Client;
use crate::failure::{Context, Failure, Outcome};
use crate::limits::{BUNDLE_LEVELS, DESCRIPTION_BYTES, PATH_DEPTH};
use crate::project::files::read_at_most;
use crate::remote::files;
use crate::report::Report;
use crate::report::progress::{Board, Status};

/// Holds the files until the images are loaded. After a crash, the next attempt replaces it.
const PARTIAL: &str = ".orc-bundle.partial";

/// Checks the whole bundle before it changes anything. Without `force`, it replaces no file that differs.
pub async fn extract(
    client: &mut Client,
    bundle: &Path,
    directory: &Path,
    force: bool,
    output: &dyn Report,
) -> Outcome<Index> {
    let label = bundle.display().to_string();
    let board = Arc::new(Board::new(output.progress(), [label.as_str()].into_iter()));
    let doing = || format!("cannot extract `{label}`");
    let (partial, is_new) = (directory.join(PARTIAL), !directory.exists());
    let work = async {
        let file = File::open(bundle).doing(doing)?;
        let shown = |from, text| Shown::new(file.try_clone()?, from, (&board, bundle), text);
        board.show(&label, "checking", String::new(), Status::Working);
        let expected = next(
            &mut tar::Archive::new(&file).entries().doing(doing)?,
            CHECKSUM,
        )
        .and_then(|entry| read_at_most(entry, 64));
        let expected = expected.map_err(|_| {
            Failure::new(format!("`{label}` is not a bundle"))
                .hint("write one with `orc bundle -o FILE`")
        })?;
        if shown(CHECKED_FROM, "checking")
            .doing(doing)?
            .checksum()
            .await
            .doing(doing)?
            .as_bytes()
            != expected
        {
            return Err(Failure::new(format!(
                "`{label}` is damaged or incomplete; nothing was changed"
            ))
            .hint("copy it again"));
        }
        let (mut index, images_from) = unpack(&file, &partial).doing(doing)?;
        let moves = plan(&partial, directory, force)?;
        if !index.images.is_empty() {
            let mut images = shown(images_from, "loading").doing(doing)?;
            crate::ops::load::send(client, &doing(), move |to| {
                io::copy(&mut images, to).map(drop)
            })
            .await?;
        }
        host_ops::file::sync_file_system(&partial).doing(doing)?;
        for path in &moves {
            fs::rename(partial.join(path), directory.join(path))
                .doing(|| format!("cannot write `{}`", directory.join(path).display()))?;
        }
        let project = directory.join(&index.directory);
        index
            .missing
            .retain(|(name, _)| !name.starts_with(['.', '/']) || !project.join(name).exists());
        let plural = if index.images.len() == 1 { "" } else { "s" };
        board.show(
            &label,
            "extracted",
            format!("{} image{plural}", index.images.len()),
            Status::Done,
        );
        Ok(index)
    };
    let shown = async {
        work.await
            .inspect_err(|_| board.show(&label, "failed", String::new(), Status::Failed))
    };
    let result = board.during(shown).await;
    // Both may be missing.
    let _ = fs::remove_dir_all(&partial);
    if is_new && result.is_err() {
        let _ = fs::remove_dir(directory);
    }
    result
}

fn next<'a, R: Read>(
    entries: &mut tar::Entries<'a, R>,
    name: &str,
) -> io::Result<tar::Entry<'a, R>> {
    let entry = entries
        .next()
        .transpose()?
        .filter(|entry| *entry.path_bytes() == *name.as_bytes());
    entry.ok_or_else(|| io::Error::other(format!("it has no `{name}`")))
}

/// Returns the index, and the position of the images.
fn unpack(mut file: &File, partial: &Path) -> io::Result<(Index, u64)> {
    file.rewind()?;
    let mut archive = tar::Archive::new(file);
    let mut entries = archive.entries()?;
    next(&mut entries, CHECKSUM)?;
    let index: serde_json::Value = serde_json::from_slice(&read_at_most(
        next(&mut entries, INDEX)?,
        DESCRIPTION_BYTES,
    )?)?;
    if index["version"] != VERSION {
        return Err(io::Error::other("a newer orc has written it"));
    }
    let files = next(&mut entries, FILES)?;
    let end = files.raw_file_position() + files.size().next_multiple_of(512);
    let (start, size) = (files.raw_file_position(), files.size());
    check_paths(files)?;
    let _ = fs::remove_dir_all(partial);
    fs::create_dir_all(partial)?;
    file.seek(io::SeekFrom::Start(start))?;
    // It creates nothing outside the directory, no devices, and no set-id bits.
    tar::Archive::new(file.take(size)).unpack(partial)?;
    Ok((serde_json::from_value(index)?, end))
}

/// Refuses what would cost far more than its bytes: deep paths, whose levels are each resolved from the top, and sparse files.
fn check_paths(files: impl Read) -> io::Result<()> {
    let mut levels = 0;
    for entry in tar::Archive::new(files).entries()? {
        let entry = entry?;
        let depth = entry.path()?.components().count();
        levels += depth;
        if depth > PATH_DEPTH
            || levels > BUNDLE_LEVELS
            || entry.header().entry_type().is_gnu_sparse()
        {
            return Err(io::Error::other(format!(
                "it has a sparse file, more than {PATH_DEPTH} levels of directories, or more than {BUNDLE_LEVELS} components in all its paths"
            )));
        }
    }
    Ok(())
}

/// Returns the paths to move. A directory that is new moves as a whole.
fn plan(partial: &Path, directory: &Path, force: bool) -> Outcome<Vec<PathBuf>> {
    let doing = || format!("cannot compare the files in `{}`", directory.display());
    let (mut moves, mut conflicts) = (Vec::<PathBuf>::new(), Vec::new());
    for (path, new) in files::list(partial, &IgnoreFile::default())
        .doing(doing)?
        .into_iter()
        .skip(1)
    {
        let target = directory.join(&path);
        match target.symlink_metadata() {
            _ if moves.last().is_some_and(|parent| path.starts_with(parent)) => {}
            Ok(old) if old.is_dir() != new.is_dir() => {
                return Err(Failure::new(format!(
                    "`{}` is a directory either here or in the bundle, but not in both",
                    target.display()
                ))
                .hint("move it away, or extract to another directory"));
            }
            Ok(old)
                if old.is_dir()
                    || identity(&target, &old).doing(doing)?
                        == identity(&partial.join(&path), &new).doing(doing)? => {}
            Ok(_) if !force => conflicts.push(target.display().to_string()),
            _ => moves.push(path),
        }
    }
    match conflicts.is_empty() {
        true => Ok(moves),
        false => Err(Failure::new(
            "some files differ from those in the bundle; nothing was changed",
        )
        .causes(conflicts.into_iter().take(20))
        .hint("replace them with `--force`; all other files stay")),
    }
}

/// Returns the target of a link, and the digest of a file with its right to execute.
fn identity(path: &Path, found: &Metadata) -> io::Result<(Option<PathBuf>, Vec<u8>)> {
    let mut hash = IoWrapper(Sha256::new());
    if found.is_file() {
        hash.0.update((found.mode() & 0o100).to_le_bytes());
        io::copy(&mut File::open(path)?, &mut hash)?;
    }
    Ok((path.read_link().ok(), hash.0.finalize().to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_paths_are_refused_before_anything_is_unpacked() {
        for (depth, is_allowed) in [(PATH_DEPTH, true), (PATH_DEPTH + 1, false)] {
            let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
            header.set_size(0);
            archive
                .append_data(&mut header, vec!["d"; depth].join("/"), io::empty())
                .unwrap();
            assert_eq!(
                check_paths(&*archive.into_inner().unwrap()).is_ok(),
                is_allowed
            );
        }
    }
}

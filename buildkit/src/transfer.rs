//! Reads a directory of the client. The client lists its files first, and then sends the content of those that are asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use dockerfile::limits::{MAX_FILE_BYTES, MAX_IGNORE_PATTERNS};
use futures_util::TryStreamExt;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use units::below_root;

use crate::files::{misplaced, resolve};
use crate::limits::{BATCH_FILES, FILES, LISTING_BYTES, NAMED_PATHS, SILENCE};
use crate::proto::{File, Packet, PacketKind};
use crate::session::{Answers, Session, metadata};
use crate::{Result, error};

/// Selects the files of a directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    /// Paths and patterns; the client adds the targets of links. Without any, all files are selected.
    pub(crate) paths: Vec<String>,
    pub(crate) excluded: Vec<String>,
}

impl Filter {
    /// Selects at least the files that `paths` name and that the ignore file leaves.
    pub(crate) fn new(paths: &BTreeSet<String>, ignore: &str) -> Self {
        let clean = |path: &str| below_root(Path::new(path)).to_string_lossy().into_owned();
        let paths = Vec::from_iter(paths.iter().map(|path| clean(path)));
        // The client would read these as something else.
        let is_plain = |path: &String| {
            !path.is_empty()
                && path.trim() == path
                && !path.starts_with('!')
                && !path.contains(['\\', '['])
        };
        let is_usable = paths.len() <= NAMED_PATHS && paths.iter().all(is_plain);
        let lines = ignore.lines().filter(|line| !line.starts_with('#'));
        let excluded = lines.map(str::trim).filter_map(|line| {
            let (sign, pattern) = line.split_at(usize::from(line.starts_with('!')));
            let pattern = clean(pattern.trim());
            (!pattern.is_empty()).then(|| format!("{sign}{pattern}"))
        });
        // The client may not even be allowed to read these files.
        let restored = format!("**/{}", units::RESTORE_DIRECTORY);
        let excluded = excluded.take(MAX_IGNORE_PATTERNS).chain([restored]);
        Self {
            paths: if is_usable { paths } else { Vec::new() },
            excluded: excluded.collect(),
        }
    }
}

pub(crate) struct Transfer {
    requests: mpsc::Sender<Packet>,
    packets: Answers<Packet>,
    /// The bytes that each requested file still lacks, by its index.
    lacking: BTreeMap<usize, u64>,
    /// The bytes of all packets so far.
    pub(crate) bytes: u64,
}

impl Transfer {
    /// Begins a transfer, and returns the files of the directory.
    pub(crate) async fn open(
        session: &Session,
        directory: &str,
        filter: &Filter,
    ) -> Result<(Self, Vec<File>)> {
        let mut values = Vec::new();
        for (key, flag, texts) in [
            ("dir-name", "dir-name-encoded", &[directory.to_owned()][..]),
            ("followpaths", "followpaths-encoded", &filter.paths),
            (
                "exclude-patterns",
                "exclude-patterns-encoded",
                &filter.excluded,
            ),
        ] {
            let encode = |text: &String| form_urlencoded::byte_serialize(text.as_bytes()).collect();
            values.extend(texts.iter().map(|text| (key, encode(text))));
            values.push((flag, "1".to_owned()));
        }
        let metadata = metadata(values.iter().map(|(key, value)| (*key, value.as_str())))?;
        let (requests, queue) = mpsc::channel(BATCH_FILES);
        let packets = session.call(
            "/moby.filesync.v1.FileSync/DiffCopy",
            metadata,
            ReceiverStream::new(queue),
        );
        let mut transfer = Self {
            requests,
            packets,
            lacking: BTreeMap::new(),
            bytes: 0,
        };
        let mut files = Vec::new();
        while let Some(file) = transfer.next(PacketKind::File).await?.file {
            if files.len() == FILES || transfer.bytes > LISTING_BYTES as u64 {
                let limit = LISTING_BYTES >> 20;
                return Err(error(format!(
                    "it has more than {FILES} files, or {limit} MiB of names; exclude some with `.dockerignore`"
                )));
            }
            files.push(file);
        }
        match misplaced(&files) {
            Some(file) => Err(error(format!(
                "the client has listed the invalid path `{}`",
                file.path().display()
            ))),
            None => Ok((transfer, files)),
        }
    }

    async fn next(&mut self, kind: PacketKind) -> Result<Packet> {
        let packet = tokio::time::timeout(SILENCE, self.packets.try_next()).await;
        let packet =
            packet.map_err(|_| error(format!("the client has sent nothing for {SILENCE:?}")))??;
        match packet {
            Some(packet) if packet.kind() == kind => {
                self.bytes += packet.encoded_len() as u64;
                Ok(packet)
            }
            Some(packet) if packet.kind() == PacketKind::Error => {
                Err(error(String::from_utf8_lossy(&packet.data)))
            }
            _ => Err(unexpected()),
        }
    }

    /// Asks for the content of a file. At most `BATCH_FILES` may be incomplete at a time.
    pub(crate) async fn request(&mut self, files: &[File], index: usize) {
        self.lacking.insert(index, files[index].size);
        self.send(PacketKind::Request, index).await;
    }

    async fn send(&mut self, kind: PacketKind, index: usize) {
        let packet = Packet::new(kind, index, Vec::new());
        // If the call has ended, the next packet says why.
        let _ = self.requests.send(packet).await;
    }

    /// Returns the next part of a requested file, with its index. Returns `None` when all are complete.
    pub(crate) async fn part(&mut self, files: &[File]) -> Result<Option<(usize, Vec<u8>)>> {
        while !self.lacking.is_empty() {
            let Packet { index, data, .. } = self.next(PacketKind::Data).await?;
            let index = index as usize;
            let lacking = self.lacking.remove(&index).ok_or_else(unexpected)?;
            match lacking.checked_sub(data.len() as u64) {
                Some(0) if data.is_empty() => {}
                Some(rest) if !data.is_empty() => {
                    self.lacking.insert(index, rest);
                    return Ok(Some((index, data)));
                }
                // A client sends a file that it cannot open as an empty one.
                _ => {
                    let path = files[index].path().display();
                    return Err(error(format!(
                        "`{path}` is not readable, or changed while it was read; add it to `.dockerignore`"
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Returns the content of all requested files, by their indexes.
    pub(crate) async fn contents(&mut self, files: &[File]) -> Result<BTreeMap<usize, Vec<u8>>> {
        let mut contents: BTreeMap<usize, Vec<u8>> = BTreeMap::new();
        while let Some((index, data)) = self.part(files).await? {
            contents.entry(index).or_default().extend(data);
        }
        Ok(contents)
    }

    pub(crate) async fn end(mut self) -> Result {
        self.send(PacketKind::End, 0).await;
        self.next(PacketKind::End).await.map(drop)
    }
}

fn unexpected() -> Status {
    error("the client aborted the transfer")
}

/// Returns the text of a Dockerfile or an ignore file, if it exists.
pub(crate) async fn read_text(
    session: &Session,
    directory: &str,
    path: &str,
) -> Result<Option<String>> {
    let filter = Filter::new(&BTreeSet::from([path.to_owned()]), "");
    let (mut transfer, files) = Transfer::open(session, directory, &filter).await?;
    let found = resolve(&files, path);
    if let Some(index) = found {
        if files[index].size > MAX_FILE_BYTES as u64 {
            return Err(error(format!(
                "it is larger than {} MiB",
                MAX_FILE_BYTES >> 20
            )));
        }
        transfer.request(&files, index).await;
    }
    let content = transfer.contents(&files).await?.into_values().next();
    transfer.end().await?;
    Ok(found.map(|_| units::decode_text_lossy(&content.unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_selects_all_files_unless_it_can_name_them() {
        for (paths, ignore, expect) in [
            ("./a/ /b* ../c", "", ("a c b*", "")),
            ("a .", "", ("", "")),
            ("a !b", "", ("", "")),
            ("a[[]", "", ("", "")),
            ("a", "# no\n/x/\n\n ! ./x/y \n.", ("a", "x !x/y")),
        ] {
            let filter = Filter::new(&paths.split(' ').map(str::to_owned).collect(), ignore);
            let found = (BTreeSet::from_iter(filter.paths), filter.excluded.join(" "));
            let paths = expect.0.split_whitespace().map(str::to_owned).collect();
            let excluded = format!("{} **/.orc-restore", expect.1);
            assert_eq!(found, (paths, excluded.trim().to_owned()));
        }
    }
}

//! Turns a squashfs into an image archive with one layer. It is unpacked, because only root could mount it.

mod tree;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use backhand::compression::{CompressionAction, Compressor, DefaultCompressor};
use backhand::kind::Kind;
use backhand::{
    BackhandError, FilesystemCompressor, FilesystemReader, InnerNode, Node, Squashfs,
    SquashfsFileReader, SuperBlock,
};
use digest_io::HashWriter;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

use super::launch;
use crate::limits::{
    DESCRIPTION_BYTES, SQUASHFS_BYTES, SQUASHFS_CACHE_BYTES, SQUASHFS_RATIO, SQUASHFS_RATIO_FROM,
    SQUASHFS_TREE_BYTES, SQUASHFS_TREE_RATIO,
};
use crate::project::bundle::{Content, append};

/// The largest block that the format allows.
const BLOCK_BYTES: usize = 1 << 20;

thread_local! {
    /// The bytes that may still be inflated, while the tables of a squashfs are read. The reader gives its decoder no context.
    static TABLE_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
}

/// A squashfs in a file, and what the rest of the file says about it.
#[derive(Default)]
pub(super) struct Source {
    pub(super) offset: u64,
    pub(super) architecture: Option<String>,
    /// The settings of the image that it was converted from.
    pub(super) config: Map<String, Value>,
    /// Whether the file has further partitions.
    pub(super) has_others: bool,
}

impl Source {
    pub(super) fn write_archive(
        self,
        file: &File,
        name: Option<String>,
        to: &mut dyn Write,
    ) -> io::Result<()> {
        let (mut reader, length) = (self.open(file)?, file.metadata()?.len());
        let nodes = std::mem::take(&mut reader.root.nodes);
        let limit = length
            .saturating_mul(SQUASHFS_RATIO)
            .clamp(SQUASHFS_RATIO_FROM, SQUASHFS_BYTES);
        let size = layer_size(&nodes, limit)?;
        let config = self.config_of(&reader, &nodes)?;
        let (mut header, mut cached) = (Header::new_gnu(), 0);
        header.set_path("layer.tar")?;
        header.set_mode(0o644);
        header.set_size(size);
        header.set_cksum();
        to.write_all(header.as_bytes())?;
        let mut layer = HashWriter::<Sha256, _>::new(to);
        write_layer(
            &mut Builder::new(&mut layer),
            &nodes,
            |archive, header, path, content| {
                // The reader never drops the blocks of small files.
                cached += content.file_len() % reader.block_size as usize;
                if cached > SQUASHFS_CACHE_BYTES {
                    (reader, cached) = (self.open(file)?, 0);
                }
                let data = reader.file(content).reader_checked().map_err(damaged)?;
                let mut data = data.take(content.file_len() as u64);
                archive.append_data(header, path, &mut data)?;
                (data.limit() == 0)
                    .then_some(())
                    .ok_or_else(|| damaged(BackhandError::CorruptedOrInvalidSquashfs))
            },
        )?;
        let (hash, to) = layer.into_parts();
        let config = json!({
            "architecture": self.architecture.as_deref().unwrap_or(crate::architecture()),
            "os": "linux",
            "created": crate::docker::rfc3339(cluster::Timestamp(u64::from(reader.mod_time) * 1000)),
            "config": config,
            "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", api::hex::encode(&hash.finalize()))]},
        });
        let manifest = json!([{"Config": "config.json", "RepoTags": Vec::from_iter(name), "Layers": ["layer.tar"]}]);
        let mut archive = Builder::new(to);
        for (name, text) in [
            ("config.json", config.to_string()),
            ("manifest.json", manifest.to_string()),
        ] {
            append(
                &mut archive,
                name.as_ref(),
                (0o644, 0),
                Content::File(text.len() as u64, &mut text.as_bytes()),
            )?;
        }
        archive.finish()
    }

    fn open<'a>(&self, file: &'a File) -> io::Result<FilesystemReader<'a>> {
        let mut used = [0; 8];
        let has_start = file.read_exact_at(&mut used, self.offset + 40).is_ok();
        if !has_start || u64::from_le_bytes(used) > file.metadata()?.len() - self.offset {
            return Err(io::Error::other("the file is truncated"));
        }
        let mut file = Partition(file, self.offset);
        file.rewind()?;
        let limit = (u64::from_le_bytes(used) as usize).saturating_mul(SQUASHFS_TREE_RATIO);
        let limit = limit.clamp(*SQUASHFS_TREE_BYTES.start(), *SQUASHFS_TREE_BYTES.end());
        // An inode is several times larger in memory than in its table.
        TABLE_BYTES.set(Some(limit / 4));
        let (file, kind) = (BufReader::new(file), Kind::new_v4(&Decoders));
        let image = Squashfs::from_reader_with_offset_and_kind(file, 0, kind);
        if TABLE_BYTES.take() == Some(0) {
            return Err(io::Error::other(format!(
                "its tables exceed {} MiB, which is the limit for a file of its size",
                (limit / 4) >> 20
            )));
        }
        let image = image.map_err(damaged)?;
        tree::check(&image, limit)?;
        image.into_filesystem_reader().map_err(damaged)
    }

    fn config_of(
        &self,
        reader: &FilesystemReader<'_>,
        nodes: &[Node<SquashfsFileReader>],
    ) -> io::Result<Map<String, Value>> {
        let mut files = BTreeMap::new();
        for node in nodes {
            if let (InnerNode::File(content), Some(path)) = (
                &node.inner,
                node.fullpath.to_str().filter(|path| launch::needs(path)),
            ) {
                let bytes = crate::project::files::read_at_most(
                    reader.file(content).reader(),
                    DESCRIPTION_BYTES,
                )?;
                files.insert(path, String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        let mut config = launch::config(self.config.clone(), &files);
        // An ordinary user's build loses the owners, and then the image's user could not write to its own directories.
        if nodes.iter().all(|node| node.header.uid == 0) {
            config.remove("User");
        }
        Ok(config)
    }
}

fn damaged(error: BackhandError) -> io::Error {
    match error {
        BackhandError::UnsupportedCompression(_) => {
            io::Error::other("its compression is not gzip, zstd, xz, lzo or lz4")
        }
        BackhandError::StdIo(error) => error,
        _ => io::Error::other("its squashfs is damaged, or older than version 4"),
    }
}

/// Returns the size of the layer without unpacking anything.
fn layer_size(nodes: &[Node<SquashfsFileReader>], limit: u64) -> io::Result<u64> {
    let (mut headers, mut data) = (Builder::new(Counted(0)), 0_u64);
    write_layer(&mut headers, nodes, |archive, header, path, content| {
        data = data.saturating_add(
            (content.file_len() as u64)
                .min(limit + 1)
                .next_multiple_of(512),
        );
        archive.append_data(header, path, io::empty())
    })?;
    let too_large = || {
        io::Error::other(format!(
            "its files exceed {}, the limit for a file of its size",
            api::size_text(limit)
        ))
    };
    (data <= limit)
        .then_some(data + headers.get_ref().0)
        .ok_or_else(too_large)
}

/// Leaves out devices and sockets, because containers get their own.
fn write_layer<W: Write>(
    archive: &mut Builder<W>,
    nodes: &[Node<SquashfsFileReader>],
    mut add_file: impl FnMut(&mut Builder<W>, &mut Header, &Path, &SquashfsFileReader) -> io::Result<()>,
) -> io::Result<()> {
    let mut seen = BTreeMap::new();
    for Node {
        fullpath,
        header: meta,
        inner,
    } in nodes
    {
        let Some(path) = fullpath
            .strip_prefix("/")
            .ok()
            .filter(|path| path.file_name().is_some())
        else {
            continue;
        };
        let (kind, link) = match inner {
            // The reader does not tell hard links, but they share their data.
            InnerNode::File(file) => {
                let data = (
                    file.blocks_start(),
                    file.frag_index(),
                    file.block_offset(),
                    file.file_len(),
                );
                let first = *seen
                    .entry((data, meta.permissions, meta.uid, meta.gid, meta.mtime))
                    .or_insert(path);
                let is_link = first != path
                    && file.file_len() > 0
                    && file.block_sizes().iter().all(|block| block.size() > 0);
                if is_link {
                    (EntryType::Link, Some(first))
                } else {
                    (EntryType::Regular, None)
                }
            }
            InnerNode::Symlink(symlink) => (EntryType::Symlink, Some(symlink.link.as_path())),
            InnerNode::Dir(_) => (EntryType::Directory, None),
            InnerNode::NamedPipe => (EntryType::Fifo, None),
            _ => continue,
        };
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(u32::from(meta.permissions) & 0o7777);
        header.set_uid(meta.uid.into());
        header.set_gid(meta.gid.into());
        header.set_mtime(meta.mtime.into());
        header.set_size(0);
        match (inner, link) {
            (_, Some(target)) => archive.append_link(&mut header, path, target)?,
            (InnerNode::File(file), _) => {
                header.set_size(file.file_len() as u64);
                add_file(archive, &mut header, path, file)?;
            }
            _ => archive.append_data(&mut header, path, io::empty())?,
        }
    }
    archive.finish()
}

/// A file from an offset on. The reader could add the offset itself, but a damaged position overflows there.
struct Partition<'a>(&'a File, u64);

impl Read for Partition<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes)
    }
}

impl Seek for Partition<'_> {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        let to = match to {
            io::SeekFrom::Start(position) => io::SeekFrom::Start(position.saturating_add(self.1)),
            relative => relative,
        };
        Ok(self.0.seek(to)?.saturating_sub(self.1))
    }
}

struct Counted(u64);

impl Write for Counted {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The reader's own decoders need a C library, the GPL, or another back end for all uses of gzip.
struct Decoders;

impl Decoders {
    fn inflate(
        bytes: &[u8],
        out: &mut Vec<u8>,
        compressor: Compressor,
    ) -> Result<(), BackhandError> {
        let stream: Box<dyn Read> = match compressor {
            Compressor::Gzip => Box::new(flate2::bufread::ZlibDecoder::new(bytes)),
            Compressor::Xz => Box::new(lzma_rust2::XzReader::new(bytes, false)),
            Compressor::Zstd => Box::new(zstd::Decoder::with_buffer(bytes)?),
            Compressor::Lzo => {
                let mut block = vec![0; BLOCK_BYTES];
                let length = lzokay::decompress::decompress(bytes, &mut block)
                    .map_err(|_| BackhandError::CorruptedOrInvalidSquashfs)?;
                Box::new(io::Cursor::new(block).take(length as u64))
            }
            other => return DefaultCompressor.decompress(bytes, out, other),
        };
        stream
            .take(BLOCK_BYTES as u64)
            .read_to_end(out)
            .map(drop)
            .map_err(|_| BackhandError::CorruptedOrInvalidSquashfs)
    }
}

impl CompressionAction for Decoders {
    type Error = BackhandError;
    type Compressor = Compressor;
    type FilesystemCompressor = FilesystemCompressor;
    type SuperBlock = SuperBlock;

    fn decompress(
        &self,
        bytes: &[u8],
        out: &mut Vec<u8>,
        compressor: Compressor,
    ) -> Result<(), BackhandError> {
        let before = out.len();
        Self::inflate(bytes, out, compressor)?;
        let left = (TABLE_BYTES.get()).map(|left| left.saturating_sub(out.len() - before));
        TABLE_BYTES.set(left);
        (left != Some(0))
            .then_some(())
            .ok_or(BackhandError::CorruptedOrInvalidSquashfs)
    }

    fn compress(
        &self,
        bytes: &[u8],
        with: FilesystemCompressor,
        block_size: u32,
    ) -> Result<Vec<u8>, BackhandError> {
        DefaultCompressor.compress(bytes, with, block_size)
    }
}

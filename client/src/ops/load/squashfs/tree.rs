//! Measures the tree of a squashfs before its reader builds all paths in memory, recursively and without a limit.

use std::io;

use backhand::Squashfs;
use backhand::v4::inode::{Inode, InodeInner};

use crate::limits::PATH_DEPTH;

/// About the memory that the reader needs for a file, without its path.
const NODE_BYTES: usize = 128;

/// Fails if the tree is too deep, or needs more memory than `limit`. The reader itself reports damage.
pub(super) fn check(image: &Squashfs<'_>, limit: usize) -> io::Result<()> {
    let (mut bytes, mut next) = (0, vec![(&image.root_inode, 0, 0)]);
    while let Some((directory, depth, length)) = next.pop() {
        for (number, name_length) in entries(listing(image, directory).unwrap_or_default()) {
            let Some(inode) = image.inodes.get(&number) else {
                break;
            };
            let length = length + 1 + name_length;
            bytes += NODE_BYTES + length + copied_bytes(inode);
            if depth == PATH_DEPTH || bytes > limit {
                return Err(io::Error::other(format!(
                    "it has more than {PATH_DEPTH} levels of directories, or more names than a file of its size may have"
                )));
            }
            next.push((inode, depth + 1, length));
        }
    }
    Ok(())
}

fn listing<'a>(image: &'a Squashfs<'_>, inode: &Inode) -> Option<&'a [u8]> {
    let (block, offset, size) = match &inode.inner {
        InodeInner::BasicDirectory(own) => {
            (own.block_index, own.block_offset, own.file_size.into())
        }
        InodeInner::ExtendedDirectory(own) => (own.block_index, own.block_offset, own.file_size),
        _ => return None,
    };
    let (starts, table) = &image.dir_blocks;
    let start = usize::try_from(*starts.get(&block.into())?).ok()? + usize::from(offset);
    // The size includes three bytes for `.` and `..`.
    table.get(start..)?.get(..(size as usize).checked_sub(3)?)
}

/// Returns the inode's number and the name's length of each entry. A header has the count minus one, a block and a base number. An
/// entry has an offset, the difference to that number, a type, and the length minus one of the name after it.
fn entries(mut rest: &[u8]) -> impl Iterator<Item = (u32, usize)> {
    let (mut left, mut base) = (0, 0);
    std::iter::from_fn(move || {
        if left == 0 {
            let header = rest.split_off(..12)?.as_chunks().0;
            (left, base) = (
                u64::from(u32::from_le_bytes(header[0])) + 1,
                u32::from_le_bytes(header[2]),
            );
        }
        left -= 1;
        let entry = rest.split_off(..8)?.as_chunks().0;
        let name = rest.split_off(..usize::from(u16::from_le_bytes(entry[3])) + 1)?;
        Some((
            base.wrapping_add_signed(i16::from_le_bytes(entry[1]).into()),
            name.len(),
        ))
    })
}

/// Returns the bytes that the reader copies for each hard link.
fn copied_bytes(inode: &Inode) -> usize {
    match &inode.inner {
        InodeInner::BasicFile(file) => size_of_val(&*file.block_sizes),
        InodeInner::ExtendedFile(file) => size_of_val(&*file.block_sizes),
        InodeInner::BasicSymlink(link) => link.target_path.len(),
        InodeInner::ExtendedSymlink(link) => link.target_path.len(),
        _ => 0,
    }
}

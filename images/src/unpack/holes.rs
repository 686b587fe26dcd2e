//! Writes the content of files without their blocks of zeros.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

/// Blocks of zeros of this size become holes. This is the usual block size of file systems.
pub(super) const HOLE: usize = 4096;

/// Copies `length` bytes to `offset`. Blocks of zeros become holes.
pub(crate) fn copy_with_holes(
    data: &mut dyn Read,
    file: &File,
    mut offset: u64,
    length: u64,
) -> io::Result<()> {
    let mut buffer = vec![0; length.min(64 * HOLE as u64) as usize];
    let mut remaining = length;
    while remaining > 0 {
        let count = usize::try_from(remaining)
            .unwrap_or(usize::MAX)
            .min(buffer.len());
        data.read_exact(&mut buffer[..count])?;
        // Adjacent blocks with data are written with one call.
        let mut start = 0;
        for (index, block) in buffer[..count].chunks(HOLE).enumerate() {
            if *block == [0; HOLE][..block.len()] {
                file.write_all_at(&buffer[start..index * HOLE], offset + start as u64)?;
                start = index * HOLE + block.len();
            }
        }
        file.write_all_at(&buffer[start..count], offset + start as u64)?;
        offset += count as u64;
        remaining -= count as u64;
    }
    Ok(())
}

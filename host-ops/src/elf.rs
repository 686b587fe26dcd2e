//! Reads the first bytes of a 64-bit, little-endian ELF file; see elf(5). The bytes may be truncated or hostile.

const PT_INTERP: usize = 3;
const PT_NOTE: usize = 4;
const NT_GNU_BUILD_ID: usize = 3;

/// Returns the path of the dynamic loader. A static binary has none.
#[must_use]
pub fn loader(header: &[u8]) -> Option<&str> {
    let path = segments(header, PT_INTERP)?.next()?;
    std::ffi::CStr::from_bytes_until_nul(path)
        .ok()?
        .to_str()
        .ok()
}

/// Returns the id that the linker has given to the binary.
#[must_use]
pub fn build_id(header: &[u8]) -> Option<&[u8]> {
    segments(header, PT_NOTE)?.find_map(build_id_in_notes)
}

fn build_id_in_notes(mut notes: &[u8]) -> Option<&[u8]> {
    loop {
        let name_length = number(notes, 0, 4)?;
        let value_length = number(notes, 4, 4)?;
        let name = notes.get(12..12 + name_length)?;
        let rest = notes.get(12 + name_length.next_multiple_of(4)..)?;
        if number(notes, 8, 4)? == NT_GNU_BUILD_ID && name == b"GNU\0" {
            return rest.get(..value_length);
        }
        notes = rest.get(value_length.next_multiple_of(4)..)?;
    }
}

/// Returns the contents of the segments of a type that lie within `header`.
fn segments(header: &[u8], segment_type: usize) -> Option<impl Iterator<Item = &[u8]>> {
    header.strip_prefix(b"\x7fELF\x02\x01")?;
    let table = header.get(number(header, 32, 8)?..)?;
    let entry_size = number(header, 54, 2).filter(|size| *size > 0)?;
    let entries = table.chunks(entry_size).take(number(header, 56, 2)?);
    let matching = entries.filter(move |entry| number(entry, 0, 4) == Some(segment_type));
    Some(matching.filter_map(|entry| {
        header
            .get(number(entry, 8, 8)?..)?
            .get(..number(entry, 32, 8)?)
    }))
}

fn number(bytes: &[u8], offset: usize, length: usize) -> Option<usize> {
    let digits = bytes.get(offset..offset + length)?;
    Some(
        digits
            .iter()
            .rfold(0, |sum, byte| sum << 8 | usize::from(*byte)),
    )
}

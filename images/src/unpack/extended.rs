//! Data of an archive entry that does not fit into its header: the fields of pax headers.

use super::pax;
use crate::{Result, limits};

/// Fields from extended headers for the next entry.
#[derive(Default)]
pub(super) struct Extended {
    pub(super) path: Option<Vec<u8>>,
    pub(super) link: Option<Vec<u8>>,
    pub(super) long_path: Option<Vec<u8>>,
    pub(super) long_link: Option<Vec<u8>>,
    pub(super) size: Option<u64>,
    /// The size of a sparse file with its holes.
    pub(super) real_size: Option<u64>,
    pub(super) uid: Option<u64>,
    pub(super) gid: Option<u64>,
    pub(super) mtime: Option<(i64, u32)>,
    pub(super) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    pub(super) pax_seen: bool,
    pub(super) bytes: u64,
}

impl Extended {
    /// Adds the fields of a pax header.
    pub(super) fn read_pax(&mut self, data: &[u8], takes_sparse: bool) -> Result<(), &'static str> {
        let mut sparse_name = None;
        for record in pax::records(data)? {
            let is_duplicate = match record.key {
                b"path" => self.path.replace(record.value.to_vec()).is_some(),
                b"linkpath" => self.link.replace(record.value.to_vec()).is_some(),
                b"size" => self.size.replace(pax::number(record.value)?).is_some(),
                b"uid" => self.uid.replace(pax::number(record.value)?).is_some(),
                b"gid" => self.gid.replace(pax::number(record.value)?).is_some(),
                b"mtime" => self
                    .mtime
                    .replace(pax::time(record.value).ok_or("an invalid time")?)
                    .is_some(),
                b"GNU.sparse.major" | b"GNU.sparse.minor" if takes_sparse => false,
                b"GNU.sparse.name" if takes_sparse => {
                    sparse_name.replace(record.value.to_vec()).is_some()
                }
                b"GNU.sparse.realsize" if takes_sparse => {
                    self.real_size.replace(pax::number(record.value)?).is_some()
                }
                key if key.starts_with(b"GNU.sparse.") => {
                    return Err("a sparse file in pax form is not supported");
                }
                key => {
                    if let Some(name) = key.strip_prefix(b"SCHILY.xattr.") {
                        self.xattrs.push((name.to_vec(), record.value.to_vec()));
                    }
                    false
                }
            };
            if is_duplicate {
                return Err("a pax header with a duplicate field");
            }
        }
        self.path = sparse_name.or(self.path.take());
        if self
            .xattrs
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum::<usize>()
            > limits::XATTR_BYTES
        {
            return Err("too many extended attributes; the limit is 64 KiB");
        }
        Ok(())
    }
}

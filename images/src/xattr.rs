//! Reads the extended attributes that are copied together with a file: capabilities and `user.*`. Labels of
//! SELinux, IMA and similar systems belong to the host, and those of overlayfs to one overlay.

use std::io;
use std::os::fd::AsFd;

use host_ops::id_range::IdRange;
use rustix::io::Errno;

use crate::limits;

/// The capabilities that a program gets when the file is executed, see capabilities(7).
const CAPABILITY: &[u8] = b"security.capability";
const VERSION_2_BYTES: usize = 20;

/// Name and value of an attribute.
pub(crate) type Attribute = (Vec<u8>, Vec<u8>);

/// Returns the portable attributes of an open file, or none if the file system has no attributes.
///
/// # Errors
/// The attributes cannot be read.
pub(crate) fn portable(file: impl AsFd) -> io::Result<Vec<Attribute>> {
    read(file, is_portable)
}

/// Converts the capabilities of a file for a mapped mount, where they must name the root that they belong to (version 3).
pub(crate) fn add_root((name, value): &mut Attribute, ids: IdRange) {
    if name == CAPABILITY && value.len() == VERSION_2_BYTES {
        value[3] = 3;
        value.extend(ids.outside(0).to_le_bytes());
    }
}

/// Reverses [`add_root`].
pub(crate) fn remove_root((name, value): &mut Attribute) {
    let root = value
        .get(VERSION_2_BYTES..)
        .and_then(|root| root.try_into().ok());
    if name == CAPABILITY
        && root
            .and_then(|root| IdRange::containing(u32::from_le_bytes(root)))
            .is_some()
    {
        value[3] = 2;
        value.truncate(VERSION_2_BYTES);
    }
}

/// Returns whether an attribute belongs to the data of a volume: all do, except the labels of the host.
pub(crate) fn is_data(name: &[u8]) -> bool {
    let of_host: [&[u8]; 4] = [
        b"security.selinux",
        b"security.ima",
        b"security.evm",
        b"security.SMACK",
    ];
    let kept: [&[u8]; 4] = [b"user.", b"trusted.", b"security.", b"system.posix_acl_"];
    kept.iter().any(|start| name.starts_with(start))
        && !of_host.iter().any(|start| name.starts_with(start))
}

/// Returns some attributes of an open file.
pub(crate) fn read(file: impl AsFd, is_wanted: fn(&[u8]) -> bool) -> io::Result<Vec<Attribute>> {
    let mut names = Vec::with_capacity(limits::XATTR_BYTES);
    match rustix::fs::flistxattr(&file, rustix::buffer::spare_capacity(&mut names)) {
        Err(Errno::NOTSUP) => return Ok(Vec::new()),
        listed => listed?,
    };
    let mut found = Vec::new();
    for name in names.split(|b| *b == 0).filter(|name| is_wanted(name)) {
        let mut value = vec![0; limits::XATTR_BYTES];
        let length = match rustix::fs::fgetxattr(&file, name, &mut value[..]) {
            Ok(length) => length,
            // Another process removed the attribute.
            Err(Errno::NODATA) => continue,
            Err(error) => return Err(error.into()),
        };
        value.truncate(length);
        found.push((name.to_vec(), value));
    }
    Ok(found)
}

/// Returns whether an attribute is copied together with its file.
pub(crate) fn is_portable(name: &[u8]) -> bool {
    let is_internal =
        name.starts_with(b"user.overlay.") || name == crate::owners::ATTRIBUTE.as_bytes();
    name == CAPABILITY || name.starts_with(b"user.") && !is_internal
}

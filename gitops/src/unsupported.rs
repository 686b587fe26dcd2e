//! Recognises files that only stand for their content: pointers of Git LFS, and files that SOPS has encrypted.

use std::io::{self, Read};

const LFS: &[u8] = b"version https://git-lfs.github.com/spec/v1\n";
/// The start of an encrypted value. In every format of SOPS, the key `mac` has such a value.
const SOPS: &str = "ENC[AES256_GCM,data:";
/// Bytes that are kept between two reads, so that a mark is found across them.
const OVERLAP: usize = 256;

/// Fails as soon as it has read the mark of such a file.
pub(crate) struct Checked<R> {
    inner: R,
    window: Vec<u8>,
    is_at_start: bool,
}

impl<R> Checked<R> {
    pub(crate) fn new(inner: R) -> Self {
        Self {
            inner,
            window: Vec::new(),
            is_at_start: true,
        }
    }
}

impl<R: Read> Read for Checked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.window.extend_from_slice(&buffer[..count]);
        if self.is_at_start && self.window.starts_with(LFS) {
            let message = "it is stored in Git LFS, which is not supported yet";
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
        if has_sops_checksum(&self.window) {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "it is encrypted with SOPS, which works only for environment files, secrets and configs",
            ));
        }
        let excess = self.window.len().saturating_sub(OVERLAP);
        self.window.drain(..excess);
        self.is_at_start &= excess == 0;
        Ok(count)
    }
}

pub(crate) fn has_sops_checksum(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let mut keys = text
        .match_indices(SOPS)
        .map(|(at, _)| text[..at].trim_end_matches([' ', '"', ':', '=']));
    keys.any(|key| key.ends_with("mac"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_found_wherever_a_read_ends() {
        let check = |text: &str, expect: &str| {
            for at in 0..text.len() {
                let (first, second) = text.as_bytes().split_at(at);
                let result = io::copy(&mut Checked::new(first.chain(second)), &mut io::sink());
                let found = result.map_or_else(|error| error.to_string(), |_| "plain".to_owned());
                assert!(found.contains(expect), "{text} at {at}: {found}");
            }
        };
        let (lfs, padding) = (String::from_utf8_lossy(LFS), "#".repeat(300));
        check(&format!("{lfs}oid sha256:4d7a\nsize 12\n"), "LFS");
        check(&format!("{padding}{lfs}{padding}"), "plain");
        check(&format!("{padding}\nsops:\n  mac: {SOPS}a]"), "SOPS");
        check(&format!("{{\"sops\": {{\"mac\": \"{SOPS}a]\"}}}}"), "SOPS");
        check(&format!("sops_mac={SOPS}a]"), "SOPS");
        check(&format!("Encrypted values look like {SOPS}...]."), "plain");
    }
}

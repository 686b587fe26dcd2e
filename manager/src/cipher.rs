//! Encrypts everything that a manager writes to a disk. The authentication tag also serves as a checksum.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{hkdf, hmac};

/// The length of a key in bytes.
pub(crate) const KEY_BYTES: usize = 32;

/// A key for ChaCha20-Poly1305 (RFC 8439).
#[derive(Clone, Debug)]
pub(crate) struct Cipher(LessSafeKey, hmac::Key);

impl Cipher {
    /// Returns `None` if the key has the wrong length.
    pub(crate) fn new(key: &[u8]) -> Option<Self> {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(key);
        let for_names = secret.expand(&[b"names"], hmac::HMAC_SHA256).ok()?.into();
        let key = UnboundKey::new(&CHACHA20_POLY1305, key).ok()?;
        Some(Self(LessSafeKey::new(key), for_names))
    }

    /// Returns 32 hexadecimal digits for a name, which reveal the name only with the key.
    pub(crate) fn disguise(&self, name: &str) -> String {
        api::hex::encode(&hmac::sign(&self.1, name.as_bytes()).as_ref()[..16])
    }

    /// Reads the key in the directory of a manager. Creates one with mode 0600 if it is missing.
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join("key");
        if !path.try_exists()? {
            host_ops::file::replace(&path, &random::<KEY_BYTES>())?;
        }
        let damaged = || io::Error::new(ErrorKind::InvalidData, "the key is damaged");
        Self::new(&fs::read(path)?).ok_or_else(damaged)
    }

    /// Encrypts content. `name` says where it belongs, so that misplaced content is detected.
    pub(crate) fn encrypt(&self, name: impl AsRef<[u8]>, mut content: Vec<u8>) -> Vec<u8> {
        let nonce = random::<NONCE_LEN>();
        self.0
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(name),
                &mut content,
            )
            .expect("the content is smaller than 256 GiB");
        content.extend(nonce);
        content
    }

    /// Returns `None` if the content is damaged, or was encrypted with another key or name.
    pub(crate) fn decrypt(&self, name: impl AsRef<[u8]>, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let (content, nonce) = bytes.split_last_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self
            .0
            .open_in_place(nonce, Aad::from(name), content)
            .ok()?
            .len();
        bytes.truncate(length);
        Some(bytes)
    }
}

/// Returns random bytes.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.expect("getrandom(2) does not fail on the kernels that orc supports");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_intact_content_with_the_same_key_and_name_is_decrypted() {
        let directory = tempfile::tempdir().unwrap();
        let cipher = Cipher::open(directory.path()).unwrap();
        let bytes = cipher.encrypt("a", b"secret".to_vec());
        let same = Cipher::open(directory.path()).unwrap();
        assert_eq!(same.decrypt("a", bytes.clone()).unwrap(), b"secret");
        assert_eq!(same.decrypt("b", bytes.clone()), None);
        assert_eq!(
            Cipher::new(&[0; KEY_BYTES])
                .unwrap()
                .decrypt("a", bytes.clone()),
            None
        );
        for position in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[position] ^= 1;
            assert_eq!(cipher.decrypt("a", flipped), None);
            assert_eq!(cipher.decrypt("a", bytes[..position].to_vec()), None);
        }
    }
}

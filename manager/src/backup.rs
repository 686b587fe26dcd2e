//! The format of a backup: a first line in plain text, then the encrypted state and blobs, each after its length.

use api::hex;
use cluster::State;
use cluster::rows::Rows;

use crate::cipher::{Cipher, KEY_BYTES, random};

const FIRST_LINE: &str = "orc backup 2\n";
const KEY_PREFIX: &str = "orck-";
/// The length of empty content after its encryption. It follows the first line, and tells a wrong key from damage.
const KEY_CHECK_BYTES: usize = 28;

/// Everything that a cluster needs to continue on another machine, except images and volumes.
#[derive(Debug, PartialEq)]
pub struct Backup {
    /// The state, with the certificate authority.
    pub state: State,
    /// The contents of secrets, configs and mounted files.
    pub blobs: Vec<Vec<u8>>,
}

/// The reason why a backup cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The file has another format.
    #[error("it is not a backup of orc, or needs a later version")]
    OtherFile,
    /// The key does not belong to the file.
    #[error("wrong key")]
    WrongKey,
    /// The file was changed or cut.
    #[error("it is damaged or incomplete")]
    Damaged,
    /// Another version of orc wrote the state.
    #[error("{0}")]
    State(String),
}

impl Backup {
    /// Returns a new key for users.
    #[must_use]
    pub fn new_key() -> String {
        format!("{KEY_PREFIX}{}", hex::encode(&random::<KEY_BYTES>()))
    }

    /// Encrypts the backup with a new key. Returns the key for users, and the file.
    #[must_use]
    pub fn encrypt(self) -> (String, Vec<u8>) {
        let key = random::<KEY_BYTES>();
        let cipher = Cipher::new(&key).expect("the key has the right length");
        let mut content = Vec::new();
        for part in std::iter::once(self.state.into_rows().0).chain(self.blobs) {
            content.extend((part.len() as u64).to_le_bytes());
            content.extend(part);
        }
        let file = [
            FIRST_LINE.into(),
            cipher.encrypt("key", Vec::new()),
            cipher.encrypt("backup", content),
        ];
        (format!("{KEY_PREFIX}{}", hex::encode(&key)), file.concat())
    }

    /// Reads a backup.
    ///
    /// # Errors
    /// The file is not an intact backup with this key.
    pub fn decrypt(key: &str, file: &[u8]) -> Result<Self, BackupError> {
        let file = file
            .strip_prefix(FIRST_LINE.as_bytes())
            .ok_or(BackupError::OtherFile)?;
        let (check, content) = file
            .split_at_checked(KEY_CHECK_BYTES)
            .ok_or(BackupError::Damaged)?;
        let key = key.trim().strip_prefix(KEY_PREFIX).and_then(hex::decode);
        let cipher = key
            .and_then(|key| Cipher::new(&key))
            .filter(|cipher| cipher.decrypt("key", check.to_vec()).is_some())
            .ok_or(BackupError::WrongKey)?;
        let content = cipher
            .decrypt("backup", content.to_vec())
            .ok_or(BackupError::Damaged)?;
        Self::of_content(&content)
    }

    fn of_content(mut rest: &[u8]) -> Result<Self, BackupError> {
        let mut parts = std::iter::from_fn(|| {
            let (length, after) = rest.split_first_chunk()?;
            rest = after;
            rest.split_off(..usize::try_from(u64::from_le_bytes(*length)).ok()?)
        });
        let rows = Rows(parts.next().unwrap_or_default().to_vec());
        let state = State::migrate(&rows, std::iter::empty(), api::now());
        Ok(Self {
            state: state.map_err(|error| BackupError::State(error.to_string()))?,
            blobs: parts.map(<[u8]>::to_vec).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_backup_with_its_key_can_be_read() {
        let backup = || Backup {
            state: State::with_salt(7),
            blobs: vec![b"secret".to_vec(), Vec::new()],
        };
        let (key, file) = backup().encrypt();
        assert_eq!(Backup::decrypt(&key, &file), Ok(backup()));
        let check =
            |key: &str, file: &[u8], expect| assert_eq!(Backup::decrypt(key, file), Err(expect));
        check(&backup().encrypt().0, &file, BackupError::WrongKey);
        check("orck-7", &file, BackupError::WrongKey);
        check(&key, &file[..file.len() - 1], BackupError::Damaged);
        check(&key, &file[..20], BackupError::Damaged);
        check(&key, b"services: {}", BackupError::OtherFile);
    }

    /// The cipher refuses each change of a file, so this changes what it has decrypted.
    #[test]
    fn fuzz_backups_that_open_can_be_written_again() {
        let rows = State::with_salt(7).into_rows().0;
        let sample = [
            &(rows.len() as u64).to_le_bytes(),
            &rows[..],
            &1_u64.to_le_bytes(),
            b"a",
        ]
        .concat();
        crate::fuzz::bytes(&[sample], |content| {
            if let Ok(backup) = Backup::of_content(content) {
                let (key, file) = backup.encrypt();
                assert_eq!(Backup::decrypt(&key, &file), Backup::of_content(content));
            }
        });
    }
}

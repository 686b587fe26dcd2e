//! Tokens, with which new nodes join a cluster: `orc1-w-...` for workers and `orc1-m-...` for managers.
//!
//! The text contains the start of the hash of the cluster's authority, a secret and a checksum. So a new node
//! recognizes the cluster before it sends the secret, and notices typing errors without any connection.

use std::fmt;
use std::str::FromStr;

use cluster::Role;
use data_encoding::BASE32_NOPAD;
use sha2::{Digest, Sha256};

use crate::{hex, tls};

const HASH_BYTES: usize = 16;
const SECRET_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 4;

/// A token that admits a node.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The role of the new node.
    pub role: Role,
    /// The first bytes of the SHA-256 hash of the authority's certificate.
    pub authority_hash: [u8; HASH_BYTES],
    /// The secret, of which the cluster knows only the hash.
    pub secret: [u8; SECRET_BYTES],
}

/// The reason why a text is not a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text does not start like a token.
    #[error("the text is not a token, which starts with `orc1-w-` or `orc1-m-`")]
    Form,
    /// A character is wrong or missing.
    #[error("the token is damaged (wrong checksum)")]
    Checksum,
    /// The system cannot provide random numbers.
    #[error("the system cannot provide random numbers")]
    Randomness,
}

const PREFIXES: [(&str, Role); 2] = [("orc1-w-", Role::Worker), ("orc1-m-", Role::Manager)];

impl JoinToken {
    /// Creates a token with a random secret for the cluster with this certificate of its authority.
    ///
    /// # Errors
    /// The system cannot provide random numbers.
    pub fn generate(role: Role, authority_certificate: &[u8]) -> Result<Self, TokenError> {
        let mut secret = [0; SECRET_BYTES];
        let random = tls::provider().secure_random;
        random
            .fill(&mut secret)
            .map_err(|_| TokenError::Randomness)?;
        Ok(Self {
            role,
            authority_hash: authority_hash(authority_certificate),
            secret,
        })
    }

    /// Returns the hash of the secret in hexadecimal digits. The cluster stores it.
    #[must_use]
    pub fn secret_hash(&self) -> String {
        secret_hash(&self.secret)
    }

    /// Returns the token's name for users. It does not reveal the secret.
    #[must_use]
    pub fn id(&self) -> String {
        self.secret_hash()[..8].to_owned()
    }

    fn checksum(&self) -> [u8; CHECKSUM_BYTES] {
        let hash = Sha256::new()
            .chain_update(self.role.to_string())
            .chain_update(self.authority_hash)
            .chain_update(self.secret)
            .finalize();
        std::array::from_fn(|at| hash[at])
    }
}

/// Returns the hash of a token's secret in hexadecimal digits.
#[must_use]
pub fn secret_hash(secret: &[u8]) -> String {
    hex::encode(&Sha256::digest(secret))
}

/// Returns the part of the hash of an authority's certificate that tokens contain.
#[must_use]
pub fn authority_hash(certificate: &[u8]) -> [u8; HASH_BYTES] {
    let hash = Sha256::digest(certificate);
    std::array::from_fn(|at| hash[at])
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = PREFIXES.iter().find(|(_, role)| *role == self.role);
        f.write_str(prefix.map_or("", |(prefix, _)| prefix))?;
        let bytes = [&self.authority_hash[..], &self.secret, &self.checksum()].concat();
        f.write_str(&encode(&bytes))
    }
}

impl fmt::Debug for JoinToken {
    /// Leaves out the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("role", &self.role)
            .field("id", &self.id())
            .finish_non_exhaustive()
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        let (rest, role) = PREFIXES
            .iter()
            .find_map(|(prefix, role)| Some((text.strip_prefix(prefix)?, *role)))
            .ok_or(TokenError::Form)?;
        let bytes = decode(rest).ok_or(TokenError::Checksum)?;
        let (hash, rest) = bytes.split_first_chunk().ok_or(TokenError::Checksum)?;
        let (secret, checksum) = rest.split_first_chunk().ok_or(TokenError::Checksum)?;
        let token = Self {
            role,
            authority_hash: *hash,
            secret: *secret,
        };
        let is_intact = *checksum == token.checksum();
        is_intact.then_some(token).ok_or(TokenError::Checksum)
    }
}

/// Returns bytes as lower-case base32 (RFC 4648), which has no digits that look like letters.
fn encode(bytes: &[u8]) -> String {
    BASE32_NOPAD.encode(bytes).to_ascii_lowercase()
}

/// Returns the bytes of a base32 text, or `None` if [`encode`] would not create this text.
fn decode(text: &str) -> Option<Vec<u8>> {
    let bytes = BASE32_NOPAD.decode(text.to_ascii_uppercase().as_bytes());
    bytes.ok().filter(|bytes| encode(bytes) == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_survive_their_text_form() {
        for role in [Role::Worker, Role::Manager] {
            let token = JoinToken::generate(role, b"certificate").unwrap();
            let text = token.to_string();
            assert_eq!(format!(" {text}\n").parse(), Ok(token.clone()));
            assert!(token.secret_hash().starts_with(&token.id()));
            assert!(!format!("{token:?}").contains(&hex::encode(&token.secret)));
        }
    }

    #[test]
    fn any_changed_character_is_noticed() {
        let text = JoinToken::generate(Role::Worker, b"certificate")
            .unwrap()
            .to_string();
        for at in 0..text.len() {
            let others = (b' '..=b'~').filter(|other| *other != text.as_bytes()[at]);
            for other in others {
                let mut changed = text.clone().into_bytes();
                changed[at] = other;
                let changed = String::from_utf8(changed).unwrap();
                assert!(changed.parse::<JoinToken>().is_err(), "{changed}");
            }
            assert!(text[..at].parse::<JoinToken>().is_err());
        }
        assert_eq!(
            text.replace("orc1-w-", "orc1-m-").parse::<JoinToken>(),
            Err(TokenError::Checksum)
        );
        assert!("orc1-w-ü".parse::<JoinToken>().is_err());
    }

    #[test]
    fn fuzz_tokens_have_one_spelling() {
        let token = JoinToken::generate(Role::Worker, b"").unwrap().to_string();
        crate::fuzz::text(&[&token], |text| {
            if let Ok(token) = text.parse::<JoinToken>() {
                assert_eq!(token.to_string(), text.trim());
            }
        });
    }
}

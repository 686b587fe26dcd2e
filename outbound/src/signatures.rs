//! Lists the signature algorithms that certificates and handshakes may use.

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, VerifyingKey};
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};

/// The default algorithms, and ECDSA with the curve P-521, which some company authorities use.
pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let default = crate::provider().signature_verification_algorithms;
    let handshake = (
        SignatureScheme::ECDSA_NISTP521_SHA512,
        &P521_ALGORITHMS[..1],
    );
    WebPkiSupportedAlgorithms {
        all: [default.all, &P521_ALGORITHMS].concat().leak(),
        mapping: [default.mapping, &[handshake]].concat().leak(),
    }
});

static P521_ALGORITHMS: [&dyn SignatureVerificationAlgorithm; 3] = [
    &P521 {
        hash: &SHA512,
        id: alg_id::ECDSA_SHA512,
    },
    &P521 {
        hash: &SHA384,
        id: alg_id::ECDSA_SHA384,
    },
    &P521 {
        hash: &SHA256,
        id: alg_id::ECDSA_SHA256,
    },
];

#[derive(Debug)]
struct P521 {
    hash: &'static digest::Algorithm,
    id: AlgorithmIdentifier,
}

impl SignatureVerificationAlgorithm for P521 {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        // The library refuses a hash that is much shorter than the curve. Leading zeros keep its value.
        let mut hash = [0; 64];
        hash[64 - self.hash.output_len()..]
            .copy_from_slice(digest::digest(self.hash, message).as_ref());
        let key = VerifyingKey::from_sec1_bytes(key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        key.verify_prehash(&hash, &signature)
            .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

#[cfg(test)]
mod tests {
    use p521::ecdsa::SigningKey;
    use p521::ecdsa::signature::Signer;

    use super::*;

    #[test]
    fn a_signature_counts_only_for_its_message_hash_and_key() {
        let [key, other] = [1, 2].map(|byte| SigningKey::from_slice(&[byte; 32]).unwrap());
        let signature: Signature = key.sign(b"message");
        let is_valid = |algorithm: usize, key: &SigningKey, message: &[u8]| {
            let key = key.verifying_key().to_sec1_point(false);
            let signature = signature.to_der();
            let result = P521_ALGORITHMS[algorithm].verify_signature(
                key.as_bytes(),
                message,
                signature.as_bytes(),
            );
            result.is_ok()
        };
        assert!(is_valid(0, &key, b"message"));
        assert!(!is_valid(0, &key, b"another"));
        assert!(!is_valid(0, &other, b"message"));
        assert!(!is_valid(2, &key, b"message"));
    }
}

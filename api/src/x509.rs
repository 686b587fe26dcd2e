//! Reads the few fields of a certificate that orc needs (RFC 5280, section 4.1).

use cluster::Timestamp;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use yasna::BERReader;
use yasna::tags::TAG_UTCTIME;

/// The encoded id of the extension with the key of the authority, 2.5.29.35.
const AUTHORITY_KEY: [u8; 5] = [6, 3, 0x55, 0x1d, 35];

/// The first certificate in a PEM file, which is that of the host.
pub struct Leaf(CertificateDer<'static>);

impl Leaf {
    #[must_use]
    pub fn of_pem(pem: &[u8]) -> Option<Self> {
        CertificateDer::from_pem_slice(pem).ok().map(Self)
    }

    #[must_use]
    pub fn expires_at(&self) -> Option<Timestamp> {
        validity(&self.0).map(|(_, end)| end)
    }

    /// Returns the id of the authority's key, and the serial number. Together they name the certificate (RFC 9773).
    #[must_use]
    pub fn name(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        let signed = fields(fields(&self.0)?.first()?)?;
        let extensions = fields(&content(signed.last()?)?)?;
        let mut extensions = extensions.iter().filter_map(|extension| fields(extension));
        let key = extensions.find(|parts| parts.first().is_some_and(|id| *id == AUTHORITY_KEY))?;
        let key = fields(&content(key.last()?)?)?;
        Some((content(key.first()?)?, content(signed.get(1)?)?))
    }
}

/// Checks that a PEM file has a certificate for a host, and the key that belongs to it.
///
/// # Errors
/// The rest of a sentence about the file.
pub fn check_for_host(pem: &[u8], host: &str) -> Result<(), String> {
    let Leaf(leaf) = Leaf::of_pem(pem).ok_or("has no PEM-encoded certificate")?;
    let key = PrivateKeyDer::from_pem_slice(pem)
        .map_err(|_| "has no unencrypted PEM-encoded private key")?;
    let provider = crate::tls::provider();
    rustls::sign::CertifiedKey::from_der(vec![leaf.clone()], key, &provider)
        .map_err(|_| "has a key that does not belong to its first certificate")?;
    // Only a wildcard covers an arbitrary label.
    let name = ServerName::try_from(host.replace('*', "any-label-at-all")).ok();
    let parsed = webpki::EndEntityCert::try_from(&leaf).ok().zip(name);
    match parsed.is_some_and(|(leaf, name)| leaf.verify_is_valid_for_subject_name(&name).is_ok()) {
        true => Ok(()),
        false => Err(format!("has no certificate for `{host}`")),
    }
}

/// Returns the first and the last moment of a certificate.
pub(crate) fn validity(certificate: &[u8]) -> Option<(Timestamp, Timestamp)> {
    let read_time = |reader: BERReader<'_, '_>| match reader.lookahead_tag()? {
        TAG_UTCTIME => Ok(*reader.read_utctime()?.datetime()),
        _ => Ok(*reader.read_generalized_time()?.datetime()),
    };
    let validity = fields(fields(fields(certificate)?.first()?)?.get(4)?)?;
    let time = |position: usize| {
        let time = yasna::parse_der(validity.get(position)?, read_time).ok()?;
        Some(Timestamp(
            u64::try_from(time.unix_timestamp()).ok()? * 1_000,
        ))
    };
    time(0).zip(time(1))
}

fn fields(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |reader| {
        reader.collect_sequence_of(|field| field.read_der())
    })
    .ok()
}

/// Returns a field without its tag and length.
fn content(field: &[u8]) -> Option<Vec<u8>> {
    let tagged = yasna::parse_der(field, |reader| reader.read_tagged_der()).ok()?;
    Some(tagged.value().to_vec())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyIdMethod, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_certificate_has_an_end_and_a_name_for_its_authority() {
        let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
        params.not_after = date_time_ymd(1980, 1, 1);
        params.serial_number = Some(vec![0x87, 0x65].into());
        params.use_authority_key_identifier_extension = true;
        params.key_identifier_method = KeyIdMethod::PreSpecified(vec![1, 2, 3]);
        let leaf = Leaf(
            params
                .self_signed(&KeyPair::generate().unwrap())
                .unwrap()
                .der()
                .clone(),
        );
        assert_eq!(leaf.expires_at(), Some(Timestamp(315_532_800_000)));
        // The leading zero keeps the number positive, and is part of the name.
        assert_eq!(leaf.name(), Some((vec![1, 2, 3], vec![0, 0x87, 0x65])));
    }
}

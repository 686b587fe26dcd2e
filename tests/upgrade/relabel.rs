//! Makes rows look as if another release had written them.

use cluster::ClusterVersion;
use cluster::rows::Rows;
use sha2::{Digest, Sha256};

/// Returns the rows of a whole state with another release, and with the checksum that belongs to that.
pub(crate) fn with_release(rows: &Rows, release: ClusterVersion) -> Rows {
    const HEAD: &[u8] = br#""head""#;
    let mut changes = Rows::default();
    changes.push(
        br#""needs_newer_orc""#,
        &serde_json::to_vec(&release).expect("JSON"),
    );
    changes.push(HEAD, &[]);
    let mut rows = rows.with(&changes);
    let checksums = rows.iter().map(|(key, value)| {
        let digest = Sha256::new()
            .chain_update(key)
            .chain_update(value)
            .finalize();
        u64::from_le_bytes(*digest.first_chunk().expect("eight bytes"))
    });
    let sum = checksums.fold(0, u64::wrapping_add);
    rows.push(HEAD, sum.to_string().as_bytes());
    rows
}

//! Random bytes from the operating system, which are fit for keys and tokens.

/// Returns so many random bytes.
///
/// # Errors
/// The operating system provides none.
pub fn bytes<const COUNT: usize>() -> std::io::Result<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    getrandom::fill(&mut bytes)?;
    Ok(bytes)
}

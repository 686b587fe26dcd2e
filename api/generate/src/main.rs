//! Generates `api/src/generated/` from `api/proto/`. With `--check` it only compares the files, and fails if they
//! differ. It uses the compiler `protox`, so `protoc` is not needed.

use std::error::Error;
use std::fs;
use std::path::Path;

const PROTOS: [&str; 8] = [
    "access.proto",
    "control.proto",
    "dispatch.proto",
    "health.proto",
    "managers.proto",
    "membership.proto",
    "node.proto",
    "sources.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    let api = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .ok_or("this crate has no parent")?;
    let kept = api.join("src/generated");
    let made = tempfile::tempdir()?;
    let descriptors = protox::compile(PROTOS, [api.join("proto")])?;
    tonic_prost_build::configure()
        .codec_path("crate::codec::SmallCodec")
        .out_dir(made.path())
        .compile_fds(descriptors)?;
    let checks = std::env::args().any(|word| word == "--check");
    for file in fs::read_dir(made.path())? {
        let name = file?.file_name();
        let (text, there) = (
            fs::read_to_string(made.path().join(&name))?,
            kept.join(&name),
        );
        if !checks {
            fs::write(&there, text)?;
        } else if fs::read_to_string(&there).unwrap_or_default() != text {
            return Err(format!(
                "{} does not match the protos; run this without `--check`",
                there.display()
            )
            .into());
        }
    }
    Ok(())
}

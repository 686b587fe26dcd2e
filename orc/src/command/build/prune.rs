//! `orc image prune`: frees the space of the build cache and of unused images.

use client::Client;
use client::api::node::ImagePruneRequest;
use client::failure::Outcome;

use super::super::images::bytes;
use crate::output::Output;

/// Flags of `orc image prune`.
#[derive(Debug, clap::Args)]
pub(crate) struct PruneArgs {
    /// Also remove images with a name that no container uses
    #[arg(short, long)]
    all: bool,
    /// Also remove the build cache
    #[arg(long)]
    cache: bool,
    /// Size of the build cache to keep, such as `2GB`; the steps that were used last stay
    #[arg(long, value_name = "SIZE", value_parser = size, default_value = "0", requires = "cache")]
    keep: u64,
    /// Accepted for compatibility: this command never asks
    #[arg(short, long, hide = true)]
    force: bool,
}

/// Removes cached build steps and images, unless a container uses them.
pub(crate) async fn prune(args: &PruneArgs, client: &mut Client, output: &Output) -> Outcome {
    let request = ImagePruneRequest {
        cache: args.cache,
        all: args.all,
        keep_bytes: args.keep,
    };
    let pruned = client.prune_images(request).await?;
    let count = |count: u32, name: &str| match count {
        1 => format!("1 {name}"),
        count => format!("{count} {name}s"),
    };
    let mut removed = count(pruned.images, "image");
    if args.cache {
        removed += &format!(" and {}", count(pruned.steps, "cached build step"));
    }
    output.line(&format!(
        "removed {removed}, freed {}",
        bytes(pruned.freed_bytes)
    ));
    if !args.cache
        && let cached @ 1.. = client.build_cache().await?.bytes
    {
        output.note(&format!(
            "`orc image prune --cache` frees another {}",
            bytes(cached)
        ));
    }
    Ok(())
}

/// Reads sizes such as `500MB` and `2g`.
pub(super) fn size(text: &str) -> Result<u64, String> {
    let digits = text
        .trim_end_matches(|c: char| c.is_ascii_alphabetic())
        .trim_end();
    let unit = text[digits.len()..].trim().to_ascii_lowercase();
    let factor = match unit.trim_end_matches('b').trim_end_matches('i') {
        "" => 1,
        "k" => 1 << 10,
        "m" => 1 << 20,
        "g" => 1 << 30,
        "t" => 1u64 << 40,
        _ => return Err("expected a size such as `2GB`".to_owned()),
    };
    let number = digits
        .parse::<u64>()
        .ok()
        .and_then(|number| number.checked_mul(factor));
    number.ok_or_else(|| "expected a size such as `2GB`".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        for (text, expected) in [
            ("0", Some(0)),
            ("500MB", Some(500 << 20)),
            ("2g", Some(2 << 30)),
            ("1 GiB", Some(1 << 30)),
            ("many", None),
            ("1x", None),
            ("99999999999t", None),
        ] {
            assert_eq!(size(text).ok(), expected, "{text}");
        }
    }
}

//! `orc image load` and `orc image save`: archives of images.

use std::path::{Path, PathBuf};

use tokio::io::AsyncWriteExt;

use crate::output::{Output, raw};
use client::Client;
use client::failure::{Context, Failure, Outcome};

/// Loads images from a file, and prints their names.
pub(super) async fn load(
    client: &mut Client,
    input: Option<&Path>,
    name: Option<&str>,
    output: &Output,
) -> Outcome {
    for image in client::ops::load::load(client, input, name, output).await? {
        image
            .references
            .iter()
            .for_each(|reference| output.line(&format!("loaded {reference}")));
        if image.references.is_empty() {
            output.line(&format!("loaded {}", image.id));
        }
    }
    Ok(())
}

/// Writes an archive of images.
pub(super) async fn save(
    client: &mut Client,
    references: &[String],
    file: Option<&PathBuf>,
) -> Outcome {
    if file.is_none() && std::io::IsTerminal::is_terminal(&std::io::stdout()) {
        return Err(Failure::new("refusing to write an archive to the terminal")
            .hint("write it to a file with `--output`"));
    }
    let mut stream = client.save_images(references.to_vec()).await?;
    let mut target = match file {
        Some(path) => {
            let created = tokio::fs::File::create(path).await;
            Some(created.doing(|| format!("cannot write `{}`", path.display()))?)
        }
        None => None,
    };
    let failed = |status: tonic::Status| client::refusal("cannot save the images", &status);
    while let Some(part) = stream.message().await.map_err(failed)? {
        match &mut target {
            Some(file) => file
                .write_all(&part.data)
                .await
                .doing(|| "cannot write the archive".to_owned())?,
            None => raw::stdout(&part.data),
        }
    }
    if let Some(mut file) = target {
        file.flush()
            .await
            .doing(|| "cannot write the archive".to_owned())?;
    }
    Ok(())
}

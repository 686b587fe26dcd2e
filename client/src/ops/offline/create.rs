//! Writes a bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Permissions};
use std::io::{self, Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::node::ImageTagRequest;
use compose_spec::{LoadRequest, Loaded, MountKind};
use serde_json::json;

use super::contents::Contents;
use super::{CHECKED_FROM, CHECKSUM, FILES, INDEX, Index, LISTED, SETTINGS, Shown, VERSION, show};
use crate::failure::{Context, Failure, Outcome};
use crate::ops::images::{BuildPolicy, ImageOptions, NeededImages, Platforms};
use crate::ops::transfer;
use crate::project::bundle::{Content, append};
use crate::project::files::{DiskFiles, relative};
use crate::report::Report;
use crate::report::progress::{Board, Status};
use crate::status::nodes::Nodes;
use crate::step::Transfer;
use crate::{Client, Reply, project};

/// The options of `orc bundle`. Each has the meaning of the flag with its name.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub output: PathBuf,
    pub with_secrets: bool,
    pub no_build: bool,
}

/// Builds and pulls the images of a project, and writes its bundle. The file appears when it is complete.
pub async fn create(
    client: &mut Client,
    mut request: LoadRequest,
    options: &Options,
    output: &dyn Report,
) -> Outcome<Index> {
    let mut flags = Vec::from_iter(
        request
            .profiles
            .iter()
            .map(|profile| format!("--profile {profile}")),
    );
    if flags.is_empty() {
        request.profiles.push("*".to_owned());
    }
    let loaded = project::load(&request, output)?;
    let enabled = loaded
        .environment
        .get("COMPOSE_PROFILES")
        .filter(|_| flags.is_empty())
        .into_iter()
        .flat_map(|list| list.split(','));
    flags.extend(
        enabled
            .filter(|name| !name.is_empty())
            .map(|name| format!("--profile {name}")),
    );
    let project = project::project(&loaded)?;
    if let Some(file) = loaded.files.iter().find(|file| !file.is_file()) {
        return Err(Failure::new(format!(
            "cannot bundle `{}`, which is not a file",
            file.display()
        ))
        .hint("write the text to a file"));
    }
    let contents = Contents::of(&loaded, project, &request, options.with_secrets);
    flags.extend(request.env_files.iter().map(|file| {
        format!(
            "--env-file {}",
            relative(&request.working_dir.join(file), &contents.directory)
        )
    }));
    let (names, images) = get_images(client, &loaded, options, output).await?;
    let index = Index {
        version: VERSION,
        name: project.name.clone(),
        directory: contents
            .directory
            .strip_prefix(&contents.root)
            .unwrap_or(Path::new(""))
            .to_owned(),
        flags,
        images: Vec::from_iter(images),
        missing: contents.missing(&loaded, project, &request),
    };
    let settings = settings(&loaded, &contents, &index.name, &names);
    let label = options.output.display().to_string();
    let board = Arc::new(Board::new(output.progress(), [label.as_str()].into_iter()));
    let left_out = board
        .during(write(
            client,
            (&index, &contents, &settings),
            options,
            &board,
        ))
        .await?;
    if !left_out.is_empty() {
        output.note(&format!(
            "left out of mounted directories, because they may hold secrets: `{}`",
            left_out.join("`, `")
        ));
    }
    Ok(index)
}

/// Returns the name of each service's image in the bundle, and all images that the bundle must contain.
async fn get_images(
    client: &mut Client,
    loaded: &Loaded,
    options: &Options,
    output: &dyn Report,
) -> Outcome<(BTreeMap<String, String>, BTreeSet<String>)> {
    let project = project::project(loaded)?;
    let services = &project.services;
    let build = if options.no_build {
        BuildPolicy::Never
    } else {
        BuildPolicy::Always
    };
    let needed = NeededImages {
        loaded,
        services: services.keys().cloned().collect(),
        options: &ImageOptions {
            build,
            ..Default::default()
        },
        dry_run: false,
    };
    needed.ensure_for(Platforms::All, client, output).await?;
    let (mut names, mut others, mut pulls) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
    for (name, service) in services
        .iter()
        .filter(|(_, service)| service.provider.is_none())
    {
        let image = crate::build::image_of(project, name, service);
        let image = units::variant(&image, service.platform.as_deref());
        let policy = service.pull_policy.as_deref();
        if service.build.is_none() && policy != Some("never") {
            *pulls.entry(image.clone()).or_default() |= policy == Some("always");
        }
        let mounted = service
            .volumes
            .iter()
            .filter(|mount| mount.kind == MountKind::Image)
            .flat_map(|mount| &mount.source);
        others.extend(
            mounted
                .chain(service.pre_start.iter().flat_map(|hook| &hook.image))
                .cloned(),
        );
        names.insert(name.clone(), image);
    }
    if let Some(image) = others.iter().find(|image| image.contains('@')) {
        return Err(Failure::new(format!(
            "cannot bundle `{image}` for a mount or a hook, because archives keep no digests"
        ))
        .hint("refer to the image by a tag"));
    }
    others
        .iter()
        .for_each(|image| _ = pulls.entry(image.clone()).or_default());
    pulls.retain(|name, _| !units::is_built_in_image(name));
    if let Some((_, failure)) = transfer::pull_all(&Nodes::local(client), pulls, output)
        .await
        .pop_first()
    {
        return Err(failure);
    }
    tag_digests(client, &mut names).await?;
    others.extend(names.values().cloned());
    others.retain(|name| !units::is_built_in_image(name));
    Ok((names, others))
}

async fn tag_digests(client: &mut Client, names: &mut BTreeMap<String, String>) -> Outcome {
    for image in names.values_mut() {
        if let Some(name) = tag_for_digest(image) {
            let request = ImageTagRequest {
                reference: std::mem::replace(image, name.clone()),
                name,
            };
            client
                .node
                .image_tag(request)
                .await
                .or_refused("cannot name an image")?;
        }
    }
    Ok(())
}

/// Archives keep no digests, so `redis:7@sha256:12ab` travels as `redis:sha256-12ab`.
fn tag_for_digest(image: &str) -> Option<String> {
    let (name, digest) = image.split_once('@')?;
    let (repository, _) = crate::docker::image::split(name);
    Some(format!("{repository}:{}", digest.replace(':', "-")))
}

/// Returns the text of [`SETTINGS`].
fn settings(
    loaded: &Loaded,
    contents: &Contents,
    stack: &str,
    images: &BTreeMap<String, String>,
) -> String {
    let mut text = format!(
        "# Written by `orc bundle`. orc adds this file to the others, so that nothing is built or pulled.\nname: {}\n",
        json!(stack)
    );
    let files = Vec::from_iter(
        loaded
            .files
            .iter()
            .filter(|file| !file.ends_with(SETTINGS))
            .cloned(),
    );
    if compose_spec::default_files(&contents.directory, &DiskFiles::default()).as_ref()
        != Some(&files)
        || files[0].parent() != Some(&contents.directory)
    {
        text += &format!(
            "{LISTED}{}\n",
            json!(Vec::from_iter(
                files.iter().map(|file| relative(file, &contents.directory))
            ))
        );
    }
    text += if images.is_empty() { "" } else { "services:\n" };
    for (service, image) in images {
        text += &format!(
            "  {}: {{image: {}, pull_policy: never, build: !reset null}}\n",
            json!(service),
            json!(image.split('#').next())
        );
    }
    text
}

async fn write(
    client: &mut Client,
    (index, contents, settings): (&Index, &Contents, &str),
    options: &Options,
    board: &Arc<Board>,
) -> Outcome<Vec<String>> {
    let (path, label) = (&options.output, options.output.display().to_string());
    let doing = || format!("cannot write `{label}`");
    if path.metadata().is_ok_and(|found| !found.is_file()) || label == "-" {
        return Err(Failure::new(format!(
            "{}: a bundle must be a regular file",
            doing()
        )));
    }
    // After a crash, the next attempt replaces this file.
    let partial = tempfile::TempPath::try_from_path(format!("{label}.partial")).doing(doing)?;
    let mut file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .open(&partial)
        .doing(doing)?;
    if options.with_secrets {
        file.set_permissions(Permissions::from_mode(0o600))
            .doing(doing)?;
    }
    board.show(&label, "writing", String::new(), Status::Working);
    let left_out = write_head(&mut file, index, |to| {
        contents.write(settings, &partial, to)
    })
    .doing(doing)?;
    if !index.images.is_empty() {
        let mut progress = Transfer::default();
        for image in &index.images {
            progress.total_bytes += client
                .images(Some(image.clone()))
                .await?
                .iter()
                .map(|image| image.size_bytes)
                .sum::<u64>();
        }
        let mut parts = client.save_images(index.images.clone()).await?;
        while let Some(part) = parts
            .message()
            .await
            .map_err(|status| crate::refusal("cannot save the images", &status))?
        {
            file.write_all(&part.data).doing(doing)?;
            progress.done_bytes =
                (progress.done_bytes + part.data.len() as u64).min(progress.total_bytes);
            show(board, &label, "writing", progress);
        }
    }
    let seal = async {
        file.write_all(&[0; 1024])?;
        let size = file.stream_position()?;
        let checksum = Shown::new(file.try_clone()?, CHECKED_FROM, (board, path), "checking")?
            .checksum()
            .await?;
        file.rewind()?;
        file.write_all(&entry(CHECKSUM, checksum.as_bytes())?)?;
        file.sync_all()?;
        partial.persist(path)?;
        host_ops::file::sync_parent(path)?;
        io::Result::Ok(size)
    };
    board.show(
        &label,
        "written",
        api::size_text(seal.await.doing(doing)?),
        Status::Done,
    );
    Ok(left_out)
}

/// Writes the entries before those of the images, with room for the checksum.
fn write_head<T>(
    file: &mut File,
    index: &Index,
    write_files: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> io::Result<T> {
    file.write_all(&[0; CHECKED_FROM as usize])?;
    file.write_all(&entry(INDEX, &serde_json::to_vec_pretty(index)?)?)?;
    let (mut archive, mut header) = (tar::Builder::new(&mut *file), tar::Header::new_gnu());
    header.set_mode(0o600);
    let mut files = archive.append_writer(&mut header, FILES)?;
    let result = write_files(&mut files)?;
    files.finish()?;
    // The entries of the images replace the end of the archive.
    archive.into_inner()?.seek_relative(-1024).map(|()| result)
}

fn entry(name: &str, content: &[u8]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    append(
        &mut archive,
        name.as_ref(),
        (0o644, 0),
        Content::File(content.len() as u64, &mut &*content),
    )?;
    Ok(archive.get_ref().clone())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_digest_becomes_a_tag() {
        for (image, expect) in [
            ("redis:7", None),
            ("redis:7@sha256:ab", Some("redis:sha256-ab")),
            (
                "host:5000/redis@sha256:ab",
                Some("host:5000/redis:sha256-ab"),
            ),
        ] {
            assert_eq!(super::tag_for_digest(image).as_deref(), expect);
        }
    }
}

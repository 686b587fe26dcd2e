//! `orc publish`: puts a project into a registry, from where `-f oci://NAME` and docker compose run it.

mod contents;
mod disclosures;

use std::collections::BTreeSet;

use client::failure::{Failure, Outcome};
use compose_spec::{LoadRequest, Project};

use crate::global::Global;
use crate::output::Output;
use crate::project;
use contents::Contents;

/// Flags of `orc publish`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Pin images to their current digests
    #[arg(long)]
    resolve_image_digests: bool,
    /// Include the files listed in `env_file`
    #[arg(long)]
    with_env: bool,
    /// OCI specification version [default: 1.1, or 1.0 if the registry rejects 1.1]
    #[arg(long, value_name = "VERSION", value_parser = ["1.0", "1.1"])]
    oci_version: Option<String>,
    /// Name to publish under, such as `registry.example/shop:1`
    #[arg(value_name = "NAME[:TAG]")]
    name: String,
}

/// Lists the values and paths of the project, and asks. Then pushes its built images and its files.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let name = args.name.trim_start_matches("oci://");
    let request = LoadRequest {
        profiles: vec!["*".to_owned()],
        all_resources: true,
        no_env_resolution: true,
        no_consistency: true,
        ..project::request(global, &[])?
    };
    let mut loaded = project::load(&request, output)?;
    let built = built_images(project::project(&loaded)?)?;
    let mut contents = Contents::of(&loaded, args.with_env)?;
    contents.check(&request, &loaded)?;
    for file in &contents.left_out {
        output.warning(&format!(
            "`{file}` is left out, so its environment variables will be missing; `--with-env` includes it"
        ));
    }
    let lines = disclosures::list(&contents, &loaded);
    let (texts, list) = (
        contents.texts(),
        String::from_iter(lines.iter().map(|line| format!("\n  {line}"))),
    );
    let summary = format!("everyone who can pull `{name}` will see the whole text of {texts}");
    match lines.is_empty() {
        true => output.note(&summary),
        false => output.warning(&format!("{summary}, with:{list}")),
    }
    if global.dry_run {
        built
            .iter()
            .for_each(|image| output.line(&format!("push     {image}")));
        output.line(&format!("publish  {name}"));
        return Ok(());
    }
    if !lines.is_empty() {
        global.confirm("Publish these files?")?;
    }
    if !built.is_empty() {
        let mut client = global.connect().await?;
        client.site().name_for_push(&loaded, &built).await?;
        for image in &built {
            if client.images(Some(image.clone())).await?.is_empty() {
                return Err(
                    Failure::new(format!("cannot publish: `{image}` is not built"))
                        .hint("run `orc build`"),
                );
            }
        }
        super::push::check_platforms(&mut client, project::project(&loaded)?, &built).await?;
        super::push::push_all(&client, built, false, output).await?;
    }
    if args.resolve_image_digests {
        super::config_pin::pin(&mut loaded, global).await?;
        contents.pin_images(project::project(&loaded)?);
    }
    let has_artifact_type = args.oci_version.as_ref().map(|version| version == "1.1");
    let digest = crate::registry::push_project(name, &contents.files(), has_artifact_type).await?;
    output.line(&format!("{name}: {digest}"));
    output.note(&format!("run it with `orc -f oci://{name} up`"));
    Ok(())
}

/// Returns the images that the project builds. Each needs a name in a registry.
fn built_images(project: &Project) -> Outcome<Vec<String>> {
    let built = project
        .services
        .iter()
        .filter(|(_, service)| service.build.is_some());
    let images = built.map(|(name, service)| {
        service.image.clone().ok_or_else(|| {
            Failure::new(format!(
                "cannot publish service `{name}`, which has `build` but no `image`"
            ))
            .hint("add an `image` with a name in a registry, and run `orc build`")
        })
    });
    images.collect::<Outcome<BTreeSet<_>>>().map(Vec::from_iter)
}

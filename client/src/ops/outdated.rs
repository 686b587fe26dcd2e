//! Finds the deployed images whose tags have moved, and pulls exactly the images that it has found.

use std::collections::{BTreeMap, BTreeSet};

use api::node::ImageResolveRequest;
use cluster::updates::{DeployedImage, Replacement, TaggedImage, Usage, split_name};
use cluster::{History, PinnedImage};
use futures_util::{StreamExt, stream};

use super::transfer;
use crate::failure::{Failure, Outcome};
use crate::report::{Messages, Report};
use crate::requests::image_names::Managers;
use crate::status::nodes::Nodes;
use crate::{Client, limits, project};

/// A deployed image with what its tag points to, or with the reason why that is unknown.
pub type Checked = (DeployedImage, Result<TaggedImage, String>);

/// Looks up the tag of each image once. Downloads no image, and no manifest unless a tag has a digest that is new.
pub async fn check(
    client: &mut Client,
    history: &History,
    images: Vec<DeployedImage>,
) -> Outcome<Vec<Checked>> {
    let managers = Managers::of(client).await?;
    let mut lookups = Vec::new();
    for name in BTreeSet::from_iter(images.iter().map(|image| &image.name)) {
        let bases = images
            .iter()
            .filter(|image| image.name == *name && image.usage == Usage::Base);
        let bases = Vec::from_iter(bases.map(|base| base.image.clone()));
        let (mut client, managers) = (client.clone(), &managers);
        lookups.push(async move {
            let known = history.updates.tags.get(name);
            let found = client.tagged_image(managers, name, known, &bases).await;
            (name.clone(), found.map_err(Failure::in_one_line))
        });
    }
    let lookups = stream::iter(lookups).buffer_unordered(limits::TRANSFERS);
    let found: BTreeMap<_, _> = lookups.collect().await;
    let results = images.into_iter().map(|image| {
        let result = found[&image.name].clone();
        (image, result)
    });
    Ok(results.collect())
}

/// Explains that the base images of a service cannot be checked.
#[must_use]
pub fn unknown_bases(service: &str) -> Failure {
    Failure::new(format!(
        "the base images of `{service}` were not recorded when it was built"
    ))
    .hint("rebuild it with `orc git sync --pull`, or with `orc up -d --build --pull always`")
}

/// Pulls the new images by their digests, and checks their signatures. Their tags stay, because a release may fail.
pub async fn pull(client: &mut Client, all: &[Replacement], output: &dyn Report) -> Outcome {
    let sources = BTreeSet::from_iter(all.iter().filter_map(Replacement::source));
    let sources = Vec::from_iter(sources);
    transfer::pull(&Nodes::local(client), &sources, false, output).await?;
    for source in sources {
        client.check_signature(source).await?;
    }
    Ok(())
}

/// Makes tags point to the new images of replacements, as a pull would.
pub async fn move_tags(client: &mut Client, all: &[Replacement]) -> Outcome {
    let managers = Managers::of(client).await?;
    for replacement in all {
        let name = &replacement.old.name;
        let present = managers.newest(name).await?;
        if present.is_some_and(|(_, image)| image.id != replacement.new.id)
            && let Some(source) = replacement.source()
        {
            let hidden = Messages::default();
            pull(client, std::slice::from_ref(replacement), &hidden).await?;
            client.tag_image(&source, name).await?;
        }
    }
    Ok(())
}

impl Client {
    /// `known` is the result of an earlier check, and `bases` are the builds' images of this name.
    async fn tagged_image(
        &mut self,
        managers: &Managers,
        name: &str,
        known: Option<&TaggedImage>,
        bases: &[PinnedImage],
    ) -> Outcome<TaggedImage> {
        let mut found = TaggedImage::default();
        let present = managers.newest(name).await?.map(|(_, image)| image);
        // A registry may have somebody else's image under a name that was set here.
        if let Some(image) = present.as_ref().filter(|image| image.is_local) {
            found.id.clone_from(&image.id);
            return Ok(found);
        }
        let (tag, architecture) = split_name(name);
        let request = |reference: &str, finds_id| ImageResolveRequest {
            reference: reference.to_owned(),
            docker_config: project::docker_config_text(),
            finds_id,
            architecture: architecture.unwrap_or_default().to_owned(),
            ..Default::default()
        };
        let pinned = self.resolve(request(tag, false)).await?.pinned;
        let digest = pinned.rsplit('@').next().unwrap_or_default();
        if let Some(known) = known.filter(|known| known.digest == digest) {
            return Ok(known.clone());
        }
        digest.clone_into(&mut found.digest);
        found.id = match present.filter(|image| image.digests.contains(&found.digest)) {
            Some(image) => image.id,
            None => self.resolve(request(&pinned, true)).await?.id,
        };
        if found.id.is_empty() {
            let message = format!("cannot check `{tag}`: the engine runs an earlier release");
            return Err(Failure::new(message).hint("upgrade it first"));
        }
        for base in BTreeSet::from_iter(bases.iter().flat_map(PinnedImage::ids)) {
            // The registry may have deleted the old manifest, and the image then counts as changed.
            if let Some((_, earlier)) = base.split_once('@').filter(|(_, it)| *it != digest)
                && (self.resolve(request(base, true)).await).is_ok_and(|old| old.id == found.id)
            {
                found.earlier_digests.push(earlier.to_owned());
            }
        }
        Ok(found)
    }
}

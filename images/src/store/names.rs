//! Finds images by their names, and gives them new ones.

use super::ImageStore;
use super::index::{Index, Name};
use super::locks::locked;
use crate::clock::now_ms;
use crate::{ARCHITECTURE, Digest, Error, Result, Variant};

impl ImageStore {
    /// Returns the id that an image had in Docker, if this name still refers to a copy from there.
    #[must_use]
    pub fn docker_id(&self, name: &Variant) -> Option<String> {
        let index = locked(&self.inner.index);
        index.names.get(&name.to_string())?.docker_id.clone()
    }

    /// Returns whether an image got this name from an archive, and not from a later pull, build or tag.
    #[must_use]
    pub fn is_loaded(&self, name: &str) -> bool {
        let index = locked(&self.inner.index);
        matches!(find(&index, name), Ok(Some((_, Some(text)))) if index.names[&text].is_loaded)
    }

    /// Records that a name refers to a copy of this image in Docker, until the name is set again.
    ///
    /// # Errors
    /// The index cannot be written.
    pub fn set_docker_id(&self, name: &Variant, docker_id: String) -> Result<()> {
        self.change_index(|index| {
            if let Some(name) = index.names.get_mut(&name.to_string()) {
                name.docker_id = Some(docker_id);
            }
            Ok(())
        })
    }

    /// Records that a copied name came from a registry, which had this digest for it.
    ///
    /// # Errors
    /// The index cannot be written.
    pub fn set_digest(&self, name: &Variant, digest: Digest) -> Result<()> {
        self.change_index(|index| {
            if let Some(name) = index.names.get_mut(&name.to_string()) {
                name.digest.get_or_insert(digest);
            }
            Ok(())
        })
    }

    /// Gives an image and its variants another name. If another image has this name, it loses it.
    ///
    /// # Errors
    /// [`Error::NotFound`]. [`Error::Reference`] if the name is invalid, or contains a digest.
    pub fn tag(&self, reference_or_id: &str, name: &str) -> Result<()> {
        let (name, (id, _)) = (parse_new_name(name)?, self.record(reference_or_id)?);
        // A variant or a digest that takes its plain name is still an image of its registry.
        let source = reference_or_id.parse::<Variant>().ok().filter(|source| {
            let source = &source.reference;
            *source == name.reference
                || source.digest().is_some() && source.is_same_repository(&name.reference)
        });
        let digest =
            source.and_then(|source| self.named(&source).ok()??.digest?.parse::<Digest>().ok());
        let mut names = vec![(name.to_string(), id)];
        if name.processor.is_none() {
            let others = self.variants(reference_or_id).into_iter();
            names.extend(others.map(|(own, id)| (format!("{name}{}", own.suffix()), id)));
        }
        self.change_index(|index| {
            for (text, id) in names {
                if !index.images.contains_key(&id) {
                    let reference = reference_or_id.to_owned();
                    return Err(Error::NotFound { reference });
                }
                let (digest, at_ms) = (digest.clone(), now_ms());
                index.set_name(text, Name::new(id, digest, at_ms));
            }
            Ok(())
        })
    }

    /// Returns the other images in the index of a name. One that was pulled from another version of it does not count.
    pub(crate) fn variants(&self, name: &str) -> Vec<(Variant, Digest)> {
        let index = locked(&self.inner.index);
        let Ok(Some((id, Some(plain)))) = find(&index, name) else {
            return Vec::new();
        };
        let digest = &index.names[&plain].digest;
        let others = index.variants(&plain);
        let others = others.filter(|(_, own)| own.digest == *digest && own.id != id);
        others
            .filter_map(|(text, own)| Some((text.parse().ok()?, own.id.clone())))
            .collect()
    }

    /// Returns the text that finds a variant in the index. The plain name serves only if its image is for that processor.
    pub(super) fn stored_as<'a>(&self, text: &'a str) -> &'a str {
        let Some((plain, platform)) = text.split_once('#') else {
            return text;
        };
        let id = |text| Some(find(&locked(&self.inner.index), text).ok()??.0);
        let own = id(plain)
            .and_then(|id| self.config(&id).ok())
            .map(|config| config.processor);
        match Variant::split(text).1 {
            None if own
                .as_ref()
                .is_none_or(|own| units::emulator(own, ARCHITECTURE).is_none()) =>
            {
                plain
            }
            // No name is empty.
            None => "",
            Some(_) if id(text).is_none() && own == Some(units::processor(platform)) => plain,
            Some(_) => text,
        }
    }
}

/// Finds an image by name, or else by id: `cafe` is a valid name.
pub(super) fn find(index: &Index, text: &str) -> Result<Option<(Digest, Option<String>)>> {
    let named = text
        .parse()
        .ok()
        .and_then(|variant| find_named(index, &variant));
    if let Some((id, name)) = named {
        return Ok(Some((id, Some(name))));
    }
    let hex = text.strip_prefix("sha256:").unwrap_or(text);
    if hex.len() < 4 || hex.len() > 64 || !hex.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Ok(None);
    }
    if let Ok(id) = text.parse::<Digest>() {
        return Ok(index.images.contains_key(&id).then_some((id, None)));
    }
    let mut ids = index.ids_with_prefix(hex);
    match (ids.next(), ids.next()) {
        (Some(id), None) => Ok(Some((id.clone(), None))),
        (Some(_), Some(_)) => Err(Error::Ambiguous {
            reference: text.to_owned(),
        }),
        (None, _) => Ok(None),
    }
}

/// Finds an image by name. `name:tag@digest` and `name@digest` match an image that was pulled with this digest from
/// the same repository, under any tag.
pub(super) fn find_named(index: &Index, variant: &Variant) -> Option<(Digest, String)> {
    let (exact, reference) = (variant.to_string(), &variant.reference);
    if let Some(name) = index.names.get(&exact) {
        return Some((name.id.clone(), exact));
    }
    let digest = reference.digest()?;
    let is_same_repository = |text: &str| {
        text.parse::<Variant>().is_ok_and(|known| {
            known.processor == variant.processor && known.reference.is_same_repository(reference)
        })
    };
    let mut names = index.names.iter();
    let (text, name) = names
        .find(|(text, name)| name.digest.as_ref() == Some(digest) && is_same_repository(text))?;
    Some((name.id.clone(), text.clone()))
}

pub(super) fn parse_new_name(name: &str) -> Result<Variant> {
    let variant: Variant = name.parse()?;
    if variant.reference.digest().is_some() {
        return Err(Error::Reference {
            reference: name.to_owned(),
            reason: "a new name cannot contain a digest",
        });
    }
    Ok(variant)
}

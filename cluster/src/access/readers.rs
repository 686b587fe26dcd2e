//! The views for a key that only reads. They are those of users, without any value that can be secret.
//!
//! Clients with a read-only SSH key connect to an engine socket of their own, where `api::access` gives them the `read`
//! role on all stacks.

use std::collections::BTreeMap;

use crate::view::{Object, Resources};
use crate::{ServiceSpec, SourceCredentials, SourceSettings, SourceView, VolumeSpec};

/// Something that a reader may get.
pub trait Conceal {
    /// Removes everything but the fields that readers may see.
    fn conceal(&mut self);
}

/// The annotation of a spec whose other attributes are missing, and not empty.
const CONCEALED: &str = "orc.concealed";

impl ServiceSpec {
    pub(crate) fn concealed(&self) -> Self {
        let mut spec = self.for_readers();
        // Commands compare these to tell what is up to date.
        (spec.hash, spec.image_id) = (self.hash_of_file().to_owned(), self.image_id.clone());
        spec.other_images.clone_from(&self.other_images);
        spec.base_images.clone_from(&self.base_images);
        spec.compose
            .annotations
            .insert(CONCEALED.to_owned(), String::new());
        if self.declared_workload().is_some() {
            spec.compose.extensions = self.compose.extensions.clone();
            spec.compose
                .extensions
                .0
                .retain(|key, _| key == "x-workload");
        }
        spec
    }

    /// A file can set the annotation, too.
    #[must_use]
    pub fn is_concealed(&self) -> bool {
        self.compose.annotations.contains_key(CONCEALED) && *self == self.concealed()
    }

    /// Returns the hash without the contents of external secrets, which a spec from a file has not looked up yet.
    #[must_use]
    pub fn hash_of_file(&self) -> &str {
        self.external.as_ref().map_or(&self.hash, |own| &own.hash)
    }
}

impl Conceal for VolumeSpec {
    fn conceal(&mut self) {
        let own = std::mem::take(&mut self.compose);
        self.compose = compose_spec::Volume {
            name: own.name,
            driver: own.driver,
            external: own.external,
            labels: own.labels,
            driver_opts: names_only(own.driver_opts, &["type"]),
        };
    }
}

impl Conceal for Object {
    fn conceal(&mut self) {
        match self {
            Self::Volume(_, volume) => volume.iter_mut().for_each(|own| own.spec.conceal()),
            Self::Network(..) | Self::Node(..) => {}
        }
    }
}

impl Conceal for Resources {
    fn conceal(&mut self) {
        (self.volumes.iter_mut()).for_each(|view| view.volume.spec.conceal());
        // A digest confirms a guessed password.
        (self.files.iter_mut()).for_each(|view| view.file.digest.clear());
    }
}

impl Conceal for SourceView {
    fn conceal(&mut self) {
        let previews = &mut self.preview_settings;
        for variables in [&mut previews.env, &mut previews.secret_env] {
            *variables = names_only(std::mem::take(variables), &[]);
        }
        previews.age_key = None;
        let own = std::mem::take(&mut self.settings);
        self.settings = SourceSettings {
            url: own.url,
            reference: own.reference,
            path: own.path,
            env: names_only(own.env, &[]),
            secret_env: names_only(own.secret_env, &[]),
            restricted: own.restricted,
            adopt: own.adopt,
            interval_ms: own.interval_ms,
            credentials: SourceCredentials {
                public_key: own.credentials.public_key,
                host_key: own.credentials.host_key,
                ..SourceCredentials::default()
            },
            home: own.home,
            webhook_listener: own.webhook_listener,
            ..SourceSettings::default()
        };
    }
}

impl<T: Conceal> Conceal for Vec<T> {
    fn conceal(&mut self) {
        self.iter_mut().for_each(T::conceal);
    }
}

/// Empties all values, except those of the `shown` names.
fn names_only(mut values: BTreeMap<String, String>, shown: &[&str]) -> BTreeMap<String, String> {
    let hidden = values
        .iter_mut()
        .filter(|(name, _)| !shown.contains(&name.as_str()));
    hidden.for_each(|(_, value)| value.clear());
    values
}

//! The views for a key that only reads. They are those of users, without any value that can be secret.
//!
//! Clients with a read-only SSH key connect to an engine socket of their own, where `api::access` gives them the `read`
//! role on all stacks.

use std::collections::BTreeMap;

use compose_spec::Probe;
use serde_json::{Value, json};

use crate::view::{Object, Resources};
use crate::{
    FileMount, Marks, ServiceSpec, SourceCredentials, SourceSettings, SourceView, VolumeSpec,
};

/// Something that a reader may get.
pub trait Conceal {
    /// Removes everything but the fields that readers may see.
    fn conceal(&mut self);
}

/// The annotation of a spec whose other attributes are missing, and not empty.
const CONCEALED: &str = "orc.concealed";

impl ServiceSpec {
    /// Returns the spec without its secret values. Clients judge a service's health and report its stop from this, so it
    /// must keep every fact that they ask for.
    pub(crate) fn concealed(&self) -> Self {
        let mut spec = self.for_readers();
        // Commands compare these to tell what is up to date.
        (spec.hash, spec.image_id) = (self.hash_of_file().to_owned(), self.image_id.clone());
        spec.other_images.clone_from(&self.other_images);
        spec.base_images.clone_from(&self.base_images);
        // A restart must know which files it leaves as they are. A digest would confirm a guessed password.
        for file in self.files.iter().filter(|file| file.path.is_some()) {
            spec.files.push(FileMount {
                digest: String::new(),
                ..file.clone()
            });
        }
        spec.marks = Marks {
            confinement: self.marks.confinement,
            has_jobs: self.marks.has_jobs,
            run_of_job: self.marks.run_of_job.clone(),
            route_secrets: self.has_routes().then(BTreeMap::new),
            has_underscore_names: self.marks.has_underscore_names,
            ..Marks::default()
        };
        let full = &self.compose;
        spec.compose = compose_spec::Service {
            annotations: [(CONCEALED.to_owned(), String::new())].into(),
            init: full.init,
            ipc: full.ipc.clone(),
            pid: full.pid.clone(),
            pre_start: vec![Default::default(); full.pre_start.len()],
            pre_stop: vec![Default::default(); full.pre_stop.len()],
            scale: full.scale,
            stop_grace_period: full.stop_grace_period,
            stop_signal: full.stop_signal.clone(),
            tmpfs: full.tmpfs.clone(),
            ..spec.compose
        };
        spec.compose.extensions.0 = self.concealed_extensions();
        spec
    }

    /// Reduces routes and probes to their ports, because headers and paths can hold tokens.
    fn concealed_extensions(&self) -> BTreeMap<String, Value> {
        let mut extensions = self.compose.extensions.0.clone();
        extensions.retain(|key, _| key == "x-workload" && self.declared_workload().is_some());
        if self.has_routes() {
            let mut routes = self.routes();
            routes.retain(|route| route.redirect.is_none());
            let addresses = routes
                .iter()
                .map(|route| format!("{}:{}", route.host, route.port));
            extensions.insert("x-routes".to_owned(), addresses.collect());
        }
        if let Ok(Some(probe)) = self.probe() {
            let (Probe::Http { port, .. } | Probe::Tcp { port } | Probe::Grpc { port, .. }) = probe;
            extensions.insert("x-probe".to_owned(), json!({"tcp": port}));
        }
        extensions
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

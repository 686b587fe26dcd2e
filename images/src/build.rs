//! Creates images for builds: the empty image, and images that consist of the layers of others.

use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags, unlinkat};
use serde_json::{Map, Value, json};

use crate::commit::update_config;
use crate::copy::Tree;
use crate::registry::platform;
use crate::snapshot::{OverlayMount, Snapshots, mount_detached};
use crate::{
    CommitOptions, Error, Image, ImageStore, Reference, Result, config, inside, limits, lower,
};

/// The files of an image, which can be read and changed. Dropping this discards changes that were not committed.
#[derive(Debug)]
pub struct ImageFiles {
    /// Dropped first: the kernel unmounts the files with their last descriptor.
    pub tree: Tree,
    image: String,
    upper: PathBuf,
    _snapshot: Snapshot,
}

/// Removes a snapshot when it is dropped.
#[derive(Debug)]
struct Snapshot {
    snapshots: Snapshots,
    id: String,
}

/// The configuration of a new image. Its files are those of another image.
#[derive(Clone, Debug, Default)]
pub struct NewConfig {
    pub name: String,
    /// Creation time (RFC 3339).
    pub created: String,
    /// The processor that the image is for, in the form of [`units::processor`].
    pub processor: String,
    /// The `config` object of the OCI image specification.
    pub config: Map<String, Value>,
    /// All entries of the image's history.
    pub history: Vec<Value>,
}

impl ImageFiles {
    /// Returns the new layer alone, without the files of the image.
    ///
    /// # Errors
    /// The directory cannot be opened.
    pub fn top_layer(&self) -> Result<Tree> {
        Tree::open(&self.upper)
    }

    /// Prepares changes that only add files for [`ImageStore::stack`]. Some kernels mark each new directory as opaque, so
    /// that it would hide the files of other layers.
    ///
    /// # Errors
    /// A directory cannot be read or changed.
    pub fn make_stackable(&self) -> Result<()> {
        lower::clear_opaque(self.top_layer()?.root(), c".")
            .map_err(Error::file("cannot change", &self.upper))
    }

    /// Creates an image with the changes as its top layer. Returns its id. The files move to the image, so this can be called
    /// only once. Blocking.
    ///
    /// # Errors
    /// As [`ImageStore::commit_changes`].
    pub fn commit(&self, images: &ImageStore, created: &str, name: Option<&str>) -> Result<String> {
        let options = CommitOptions {
            parent: self.image.clone(),
            reference: name.map(str::to_owned),
            move_files: true,
            created: created.to_owned(),
            ..CommitOptions::default()
        };
        images.commit_changes(&self.upper, &options)
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        if let Err(error) = self.snapshots.remove(&self.id) {
            tracing::warn!(%error, "cannot remove the files of a build step");
        }
    }
}

impl ImageStore {
    /// Returns a function that says whether an image has a file at a relative path. Mounts nothing. Blocking.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn file_finder(&self, image: &str) -> Result<impl Fn(&Path) -> bool + use<>> {
        let mut layers = self.find_image(image)?.layers;
        layers.reverse();
        Ok(move |path: &Path| lower::find(&layers, path).is_some())
    }

    /// Opens the files of an image. `id` names the snapshot; no container may have the same id. Blocking.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the files cannot be mounted.
    pub fn open_files(&self, image: &str, id: &str) -> Result<ImageFiles> {
        let found = self.find_image(image)?;
        let snapshot = Snapshot {
            snapshots: Snapshots::open(self.data_dir())?,
            id: id.to_owned(),
        };
        let mut overlay = snapshot.snapshots.prepare(&found, &[], id, None)?;
        overlay.volatile = true;
        let upper = overlay.upper.clone();
        Ok(ImageFiles {
            tree: Tree::of(mount_detached(&without_mount_points(overlay)?)?),
            image: found.id,
            upper,
            _snapshot: snapshot,
        })
    }

    /// Removes mount points that a container's start created in its writable layer, unless something was written there.
    /// Blocking.
    ///
    /// # Errors
    /// The image does not exist.
    pub fn remove_mount_points(
        &self,
        image: &str,
        container: &str,
        targets: &[String],
    ) -> Result<()> {
        let mut layers = self.find_image(image)?.layers;
        layers.reverse();
        let upper = self
            .data_dir()
            .join("snapshots")
            .join(container)
            .join("upper");
        let root = rustix::fs::open(&upper, OFlags::PATH | OFlags::DIRECTORY, Mode::empty())
            .map_err(Error::file("cannot open", &upper))?;
        for target in targets {
            let resolved = lower::resolve(&layers, Path::new(target));
            let mut path = resolved.as_path();
            while !path.as_os_str().is_empty() && lower::find(&layers, path).is_none() {
                let parent = path.parent().unwrap_or(Path::new(""));
                let name = path.file_name().unwrap_or_default();
                let is_removed = inside::open(&root, parent, OFlags::PATH | OFlags::DIRECTORY)
                    .is_ok_and(|parent| {
                        // A directory with content stays.
                        let is_empty_file =
                            rustix::fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)
                                .is_ok_and(|found| found.st_size == 0);
                        unlinkat(&parent, name, AtFlags::REMOVEDIR).is_ok()
                            || is_empty_file && unlinkat(&parent, name, AtFlags::empty()).is_ok()
                    });
                if !is_removed {
                    break;
                }
                path = parent;
            }
        }
        Ok(())
    }

    /// Like [`ImageStore::get`], for an image that must exist.
    ///
    /// # Errors
    /// [`Error::NotFound`], or an error from [`ImageStore::get`].
    pub fn find_image(&self, image: &str) -> Result<Image> {
        let found = self.get(image)?;
        found.ok_or_else(|| Error::NotFound {
            reference: image.to_owned(),
        })
    }

    /// Returns the id of the image without files that `FROM scratch` starts from, and gives it a name. Blocking.
    ///
    /// # Errors
    /// The store cannot be written.
    pub fn empty_image(&self, name: &str) -> Result<String> {
        let config = json!({
            "architecture": crate::ARCHITECTURE,
            "os": "linux",
            "config": {},
            "rootfs": {"type": "layers", "diff_ids": []},
            "history": [],
        });
        let _ingest = self.begin_ingest();
        let id = self.blobs().write_step(config.to_string().as_bytes())?;
        if self.get(&id.to_string())?.is_none() {
            self.add_step(&id, Vec::new(), Some(&name.parse()?))?;
        }
        Ok(id.to_string())
    }

    /// Returns the complete configuration of an image, as in the OCI image specification. Blocking.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the configuration cannot be read.
    pub fn raw_config(&self, reference_or_id: &str) -> Result<Value> {
        let (id, _) = self.record(reference_or_id)?;
        let json = self.blobs().read(&id, limits::CONFIG_BYTES)?;
        serde_json::from_slice(&json)
            .map_err(|error| Error::malformed("image configuration", error))
    }

    /// Creates an image from `base` and the top layers of other images, without copying files. Each of these must be
    /// `base` with one more layer, and add different files. Does not wait for the disk. Returns its id. Blocking.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Reference`], or a failure of the disk.
    pub fn stack(&self, base: &str, others: &[String], name: &str) -> Result<String> {
        let _ingest = self.begin_ingest();
        let (mut image, mut layers) = (self.raw_config(base)?, self.record(base)?.1.layers);
        for other in others {
            if let Some(top) = self.record(other)?.1.layers.pop() {
                update_config(&mut image, &CommitOptions::default(), &top.diff_id);
                layers.push(top);
            }
        }
        let id = self.blobs().write_step(image.to_string().as_bytes())?;
        self.add_step(&id, layers, Some(&name.parse()?))?;
        Ok(id.to_string())
    }

    /// Creates an image with the files of another image. Does not wait for the disk. Returns its id. Blocking.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Reference`], [`Error::Limit`], or a failure of the disk.
    pub fn configure(&self, files_of: &str, new: &NewConfig) -> Result<String> {
        let name = new.name.parse::<Reference>()?;
        let _ingest = self.begin_ingest();
        let mut image = self.raw_config(files_of)?;
        let (_, record) = self.record(files_of)?;
        if let Some(fields) = image.as_object_mut() {
            fields.insert("created".to_owned(), json!(new.created));
            fields.remove("variant");
            fields.extend(platform::fields(&new.processor));
            fields.insert("config".to_owned(), json!(new.config));
            fields.insert("history".to_owned(), json!(new.history));
        }
        let json = image.to_string().into_bytes();
        config::parse_new(&json)?;
        let id = self.blobs().write_step(&json)?;
        self.add_step(&id, record.layers, Some(&name))?;
        Ok(id.to_string())
    }
}

/// Leaves out the layer with the mount points of containers. An image without layers gets an empty one.
fn without_mount_points(mut overlay: OverlayMount) -> Result<OverlayMount> {
    overlay.lower.remove(0);
    if overlay.lower.is_empty() {
        let empty = overlay.upper.with_file_name("empty");
        std::fs::create_dir(&empty).map_err(Error::file("cannot create", &empty))?;
        overlay.lower.push(empty);
    }
    Ok(overlay)
}

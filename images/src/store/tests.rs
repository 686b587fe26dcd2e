//! Tests of the store's public functions: the built-in image, names, removal, and recovery after a crash.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use tempfile::TempDir;

use crate::snapshot::Snapshots;
use crate::{Credentials, Error, Image, ImageStore, PullPolicy};

struct TestDir {
    dir: TempDir,
}

impl TestDir {
    fn new() -> TestDir {
        skip::unless_root();
        let test = TestDir {
            dir: tempfile::tempdir().unwrap(),
        };
        fs::write(test.program(), b"\x7fELF not really").unwrap();
        fs::set_permissions(test.program(), fs::Permissions::from_mode(0o755)).unwrap();
        test
    }

    fn program(&self) -> std::path::PathBuf {
        self.dir.path().join("program")
    }

    fn data(&self) -> &Path {
        self.dir.path()
    }

    fn store(&self) -> ImageStore {
        ImageStore::open(self.data())
            .unwrap()
            .with_demo(&self.program())
    }
}

fn ensure(store: &ImageStore, reference: &str, policy: PullPolicy) -> Result<Image, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime.block_on(store.ensure(reference, policy, &Credentials::default(), |_| {}))
}

fn demo(store: &ImageStore) -> Image {
    ensure(store, "orc/demo", PullPolicy::Missing).unwrap()
}

#[test]
fn the_demo_image_is_created_without_a_network() {
    let test = TestDir::new();
    let store = test.store();
    let image = demo(&store);
    assert_eq!(image.reference, "docker.io/orc/demo:latest");
    assert_eq!(
        (image.config.entrypoint.len(), image.config.cmd.join(" ")),
        (0, "demo".to_owned())
    );
    assert_eq!(image.config.env, [("PATH".to_owned(), "/bin".to_owned())]);
    let layer = &image.layers[0];
    assert_eq!(
        fs::read(layer.join("bin/demo")).unwrap(),
        fs::read(test.program()).unwrap()
    );
    assert_eq!(
        fs::metadata(layer.join("bin/demo")).unwrap().mode() & 0o7777,
        0o755
    );
    assert_eq!(
        fs::metadata(layer.join("tmp")).unwrap().mode() & 0o7777,
        0o1777
    );
    assert!(
        fs::read_to_string(layer.join("etc/passwd"))
            .unwrap()
            .starts_with("root:x:0:0:")
    );
}

#[test]
fn the_demo_image_is_replaced_when_the_program_changes() {
    let test = TestDir::new();
    let first = demo(&test.store());
    let store = test.store();
    let inode = |image: &Image| fs::metadata(&image.layers[0]).unwrap().ino();
    let created = inode(&first);
    assert_eq!(
        (demo(&store), inode(&demo(&store))),
        (first.clone(), created)
    );
    fs::remove_file(test.program()).unwrap();
    fs::write(test.program(), b"\x7fELF a new one").unwrap();
    let second = demo(&store);
    assert_ne!(second.id, first.id);
    assert_eq!(
        fs::read(second.layers[0].join("bin/demo")).unwrap(),
        b"\x7fELF a new one"
    );
    drop(store);
    let old = test.store().get(&first.id).unwrap();
    assert!(
        old.is_some() && first.layers[0].exists(),
        "a rollback needs the old image"
    );
}

#[test]
fn programs_with_restricted_modes_are_copied() {
    let test = TestDir::new();
    fs::set_permissions(test.program(), fs::Permissions::from_mode(0o700)).unwrap();
    let image = demo(&test.store());
    let created = fs::metadata(image.layers[0].join("bin/demo")).unwrap();
    assert_eq!(created.mode() & 0o7777, 0o755);
    assert_ne!(created.ino(), fs::metadata(test.program()).unwrap().ino());
}

#[test]
fn images_are_removed_with_their_last_name() {
    let test = TestDir::new();
    let store = test.store();
    let image = demo(&store);
    store.tag("orc/demo", "other").unwrap();
    assert_eq!(store.get("other").unwrap().unwrap().id, image.id);
    assert_eq!(store.get(&image.id).unwrap().unwrap().id, image.id);
    assert_eq!(
        store
            .get(&image.id["sha256:".len()..][..12])
            .unwrap()
            .unwrap()
            .id,
        image.id
    );
    let list = store.list().unwrap();
    assert_eq!(
        list[0].references,
        [
            "docker.io/library/other:latest",
            "docker.io/orc/demo:latest"
        ]
    );
    assert_eq!(store.remove("orc/demo", false).unwrap().deleted, None);
    assert!(image.layers[0].exists());
    let removed = store.remove("other", false).unwrap();
    assert_eq!(removed.untagged, ["docker.io/library/other:latest"]);
    assert_eq!(removed.deleted, Some(image.id));
    assert!(!image.layers[0].exists());
    assert!(store.list().unwrap().is_empty());
    assert!(matches!(
        store.remove("other", false),
        Err(Error::NotFound { .. })
    ));
}

#[test]
fn images_of_containers_are_kept() {
    let test = TestDir::new();
    let store = test.store();
    let image = demo(&store);
    let snapshots = Snapshots::open(test.data()).unwrap();
    snapshots.prepare(&image, &[], "c1", None).unwrap();
    let error = store.remove("orc/demo", false).unwrap_err().to_string();
    assert_eq!(error, "image `orc/demo:latest` is used by container `c1`");
    store.remove("orc/demo", true).unwrap();
    assert!(image.layers[0].exists(), "the container still uses it");
    drop(store);
    let store = test.store();
    assert!(image.layers[0].exists(), "it is also kept after a restart");
    snapshots.remove("c1").unwrap();
    drop(store);
    drop(test.store());
    assert!(!image.layers[0].exists());
}

#[test]
fn incomplete_layers_are_removed_after_a_crash() {
    let test = TestDir::new();
    drop(test.store());
    let images = test.data().join("images");
    let incomplete = images.join("layers").join("a".repeat(64));
    fs::create_dir_all(incomplete.join("fs/deep")).unwrap();
    fs::create_dir_all(images.join("tmp/layer-x/fs")).unwrap();
    fs::write(images.join("index.new"), "half").unwrap();
    let store = test.store();
    assert!(!incomplete.exists());
    assert_eq!(fs::read_dir(images.join("tmp")).unwrap().count(), 0);
    assert!(store.list().unwrap().is_empty());
}

#[test]
fn images_with_missing_layers_are_not_returned() {
    let test = TestDir::new();
    let store = test.store();
    let image = demo(&store);
    fs::remove_dir_all(image.layers[0].parent().unwrap()).unwrap();
    assert_eq!(store.get("orc/demo").unwrap(), None);
    assert_eq!(demo(&store).id, image.id);
    assert!(image.layers[0].join("bin/demo").exists());
}

#[test]
fn the_store_can_be_opened_only_once() {
    let test = TestDir::new();
    let store = test.store();
    assert!(matches!(
        ImageStore::open(test.data()),
        Err(Error::Busy { .. })
    ));
    drop(store);
    ImageStore::open(test.data()).unwrap();
}

#[test]
fn errors_of_a_damaged_index_contain_its_path() {
    let test = TestDir::new();
    drop(test.store());
    fs::write(test.data().join("images/index.json"), "{").unwrap();
    let error = ImageStore::open(test.data()).unwrap_err().to_string();
    assert!(error.contains("images/index.json"), "{error}");
}

#[test]
fn policy_never_fails_for_missing_images() {
    let test = TestDir::new();
    let store = test.store();
    let error = ensure(&store, "nginx", PullPolicy::Never)
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "image `nginx:latest` is not on this machine, and its pull policy is `never`"
    );
    let error = ensure(&store, "Nginx", PullPolicy::Missing)
        .unwrap_err()
        .to_string();
    assert!(error.contains("lower case"), "{error}");
    assert_eq!(store.get("cafe").unwrap(), None);
    let image = demo(&store);
    assert_eq!(
        ensure(&store, &image.id, PullPolicy::Never).unwrap().id,
        image.id
    );
}

#[test]
fn a_refused_name_does_not_keep_the_others_from_being_removed() {
    let test = TestDir::new();
    let store = test.store();
    let image = demo(&store);
    let results = store.remove_all(&["missing", "orc/demo"], false).unwrap();
    assert!(matches!(results[0], Err(Error::NotFound { .. })));
    assert_eq!(results[1].as_ref().unwrap().deleted, Some(image.id));
    assert!(!image.layers[0].exists());
}

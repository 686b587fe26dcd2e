//! Tests that mount snapshots in separate mount namespaces.

use nix::sched::{CloneFlags, unshare};
use rustix::mount::{FsOpenFlags, UnmountFlags, fsconfig_set_string, fsopen, unmount};
use tempfile::TempDir;

use super::*;
use crate::{Digest, ImageConfig};

/// Creates an image whose layers are filled by `layers`, from bottom to top, with the directory layout of the
/// store.
fn image(dir: &Path, layers: &[&dyn Fn(&Path)]) -> Image {
    let create_layer = |(number, fill): (usize, &&dyn Fn(&Path))| {
        let tree = dir
            .join("images/layers")
            .join(Digest::of(&[number as u8]).hex())
            .join("fs");
        fs::create_dir_all(&tree).unwrap();
        fill(&tree);
        tree
    };
    Image {
        id: Digest::of(b"image").to_string(),
        reference: String::new(),
        digest: None,
        config: ImageConfig::default(),
        layers: layers.iter().enumerate().map(create_layer).collect(),
        processor: String::new(),
        size: 0,
        created: None,
    }
}

/// Runs `work` in a new mount namespace, which disappears with its thread.
fn in_namespace<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let isolated = || {
        unshare(CloneFlags::CLONE_FS | CloneFlags::CLONE_NEWNS).unwrap();
        let private = rustix::mount::MountPropagationFlags::PRIVATE
            | rustix::mount::MountPropagationFlags::REC;
        rustix::mount::mount_change("/", private).unwrap();
        work()
    };
    std::thread::scope(|scope| scope.spawn(isolated).join().unwrap())
}

fn set_up() -> (TempDir, Snapshots) {
    skip::unless_root();
    let dir = tempfile::tempdir().unwrap();
    let snapshots = Snapshots::open(dir.path()).unwrap();
    (dir, snapshots)
}

#[test]
fn layers_are_merged_and_never_written() {
    skip::unless_privileged();
    let (dir, snapshots) = set_up();
    let bottom = |tree: &Path| {
        fs::write(tree.join("both"), "bottom").unwrap();
        fs::write(tree.join("only"), "bottom").unwrap();
    };
    let top = |tree: &Path| fs::write(tree.join("both"), "top").unwrap();
    let image = image(dir.path(), &[&bottom, &top]);
    let overlay = snapshots.prepare(&image, &[], "c1", None).unwrap();
    let target = dir.path().join("root");
    fs::create_dir(&target).unwrap();
    in_namespace(|| {
        mount(&overlay, &target).unwrap();
        let read = |name: &str| fs::read_to_string(target.join(name)).unwrap();
        assert_eq!(
            (read("both"), read("only")),
            ("top".into(), "bottom".into()),
        );
        assert_eq!(read("etc/hosts"), "");
        fs::write(target.join("both"), "changed").unwrap();
        unmount(&target, UnmountFlags::DETACH).unwrap();
    });
    assert_eq!(
        fs::read_to_string(image.layers[1].join("both")).unwrap(),
        "top"
    );
    assert_eq!(
        fs::read_dir(&target).unwrap().count(),
        0,
        "nothing is left mounted"
    );
}

#[test]
fn many_layers_under_a_long_path_can_be_mounted() {
    skip::unless_privileged();
    let dir = tempfile::tempdir().unwrap();
    let long = dir.path().join("x".repeat(200)).join("y".repeat(200));
    fs::create_dir_all(&long).unwrap();
    let snapshots = Snapshots::open(&long).unwrap();
    let fill = |tree: &Path| fs::write(tree.join(layer_name(tree).unwrap()), "").unwrap();
    let target = long.join("root");
    fs::create_dir(&target).unwrap();
    for count in [120, crate::limits::LAYERS] {
        let image = image(&long, &vec![&fill as &dyn Fn(&Path); count]);
        let overlay = snapshots
            .prepare(&image, &[], &format!("c{count}"), None)
            .unwrap();
        in_namespace(|| {
            if let Err(error) = mount(&overlay, &target) {
                // A kernel that implements `lowerdir+` looks for the directory at once.
                let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC).unwrap();
                let probe = fsconfig_set_string(&context, "lowerdir+", dir.path().join("missing"));
                assert!(
                    count > 120 && probe != Err(rustix::io::Errno::NOENT),
                    "{error}"
                );
                return;
            }
            assert_eq!(
                fs::read_dir(&target).unwrap().count(),
                count + BASE_DIRS.len()
            );
            let mounts = fs::read_to_string("/proc/thread-self/mounts").unwrap();
            let needs_new_kernel = mounts.lines().last().unwrap().contains("lowerdir+");
            assert!(count > 120 || !needs_new_kernel);
        });
    }
}

#[test]
fn mountpoints_exist_in_every_image() {
    let (dir, snapshots) = set_up();
    let fill = |tree: &Path| {
        fs::create_dir_all(tree.join("etc")).unwrap();
        fs::create_dir_all(tree.join("proc")).unwrap();
        set_mode(&tree.join("etc"), 0o751).unwrap();
        fs::write(tree.join("etc/hosts"), "image's own").unwrap();
        symlink("../run/resolv.conf", tree.join("etc/resolv.conf")).unwrap();
    };
    let overlay = snapshots
        .prepare(&image(dir.path(), &[&fill]), &[], "c1", None)
        .unwrap();
    let base = &overlay.lower[0];
    assert_eq!(
        fs::metadata(base.join("etc")).unwrap().mode() & 0o7777,
        0o751
    );
    assert!(!base.join("etc/hosts").exists(), "the image has this file");
    assert!(
        fs::symlink_metadata(base.join("etc/resolv.conf"))
            .unwrap()
            .is_file(),
        "the link is replaced"
    );
    assert!(
        base.join("etc/hostname").is_file()
            && base.join("dev").is_dir()
            && !base.join("proc").exists()
    );
    assert_eq!(
        fs::read_link(base.join("etc/mtab")).unwrap(),
        Path::new("/proc/mounts")
    );
    // An image without any layer.
    let empty = snapshots
        .prepare(&image(dir.path(), &[]), &[], "c2", None)
        .unwrap();
    assert!(empty.lower[0].join("etc/hosts").is_file() && empty.lower[0].join("proc").is_dir());
}

#[test]
fn a_restarted_container_keeps_what_it_wrote() {
    let (dir, snapshots) = set_up();
    let image = image(dir.path(), &[&|_| {}]);
    let first = snapshots.prepare(&image, &[], "c1", None).unwrap();
    fs::write(first.upper.join("data"), "kept").unwrap();
    let second = snapshots.prepare(&image, &[], "c1", None).unwrap();
    assert_eq!(
        (
            &second,
            fs::read_to_string(second.upper.join("data")).unwrap()
        ),
        (&first, "kept".into())
    );
    assert_eq!(snapshots.list().unwrap(), ["c1"]);
    let layer = layer_name(&image.layers[0]).unwrap().to_owned();
    assert_eq!(
        layers_in_use(dir.path()).unwrap(),
        [(layer, "c1".to_owned())]
    );
    snapshots.remove("c1").unwrap();
    snapshots.remove("c1").unwrap();
    assert!(snapshots.list().unwrap().is_empty());
}

#[test]
fn ids_cannot_contain_paths() {
    let (_dir, snapshots) = set_up();
    for bad in ["", ".", "..", "../x", "a/b", ".hidden"] {
        assert!(snapshots.remove(bad).is_err(), "{bad}");
    }
}

//! Tests of the way from a commit to a spec.

use cluster::StackSpec;
use cluster::compose_spec::{self, LoadRequest};

use super::*;

/// Prepares a stack with the service `web`. All files are in `directory`.
fn spec(directory: &str, web: &str, files: &[(&str, &str)]) -> Result<StackSpec, String> {
    let compose = format!("name: shop\nservices:\n  web:\n    image: a\n    {web}\n");
    let files = [files, &[("compose.yaml", &compose)]].concat();
    let paths: Vec<String> = files
        .iter()
        .map(|(path, _)| format!("{directory}/{path}"))
        .collect();
    let files: Vec<_> = paths
        .iter()
        .zip(files)
        .map(|(path, (_, content))| (path.as_str(), content))
        .collect();
    let commit = CommitFiles::fixture(&files);
    let request = LoadRequest {
        working_dir: commit.root().join(directory),
        ..LoadRequest::default()
    };
    let loaded = compose_spec::load(&request, &commit);
    let project = loaded
        .project
        .as_ref()
        .ok_or_else(|| located(&loaded.diagnostics[0], &loaded, commit.root()))?;
    Ok(prepare(&Recorder::new(&commit), &loaded, project)?
        .request
        .put
        .spec)
}

#[test]
fn a_spec_depends_on_contents_and_not_on_their_directory() {
    for web in [
        "volumes: ['./c:/c', './data:/data']",
        "volumes: ['./c/f:/f:ro']",
        "volumes: ['conf:/v']\nvolumes: {conf: {driver_opts: {type: none, o: bind, device: ./c}}}",
        "env_file: c/f",
        "label_file: c/f",
        "build: c",
        "build: {context: d, dockerfile: ../c/f}",
        "build: {context: d, additional_contexts: {more: c}}",
        "configs: [f]\nconfigs: {f: {file: c/f}}",
    ] {
        let at = |directory, content, other| {
            let files = [
                ("c/f", content),
                ("c/Dockerfile", ""),
                ("d/Dockerfile", ""),
                ("other", other),
            ];
            spec(directory, web, &files).expect(web)
        };
        let first = at("app", "A=1", "x");
        assert_eq!(first, at("deep/er", "A=1", "y"), "{web}");
        assert_ne!(
            first.services["web"].hash,
            at("app", "A=2", "x").services["web"].hash,
            "{web}"
        );
        assert!(!first.services["web"].keeps_paths(), "{web}");
    }
}

#[test]
fn directories_without_files_become_volumes() {
    let web = "volumes: ['./data/db:/a', './kept:/b', '../data.db:/c', '/srv:/d']";
    let spec = spec("app", web, &[("kept/.gitkeep", "")]).unwrap();
    let mounts = spec.services["web"].compose.volumes.iter();
    let sources: Vec<_> = mounts.flat_map(|mount| &mount.source).collect();
    assert_eq!(
        sources,
        ["dir.data.db", "dir.kept", "dir-27064dd9.datadb", "/srv"]
    );
    assert_eq!(spec.volumes["dir.kept"].name.0, "shop_dir.kept");
}

#[test]
fn unusable_files_are_rejected_with_their_location() {
    let large = "x".repeat(MAX_BLOB_BYTES + 1);
    let files = [
        ("links/out", "-> /etc/passwd"),
        (
            "lfs/video",
            "version https://git-lfs.github.com/spec/v1\noid",
        ),
        ("sops.env", "sops_mac=ENC[AES256_GCM,data:a]"),
        ("vendor/module", "submodule"),
        ("large", &large),
    ];
    let check = |web: &str, expect: &str| {
        let error = spec("app", web, &files).expect_err(web);
        assert!(
            error.starts_with("app/compose.yaml:") && error.contains(expect),
            "{web}: {error}"
        );
    };
    check(
        "volumes: ['../../x:/x']",
        "5:15: service `web` cannot mount `../x`: it leads outside",
    );
    check("volumes: ['~/x:/x']", "outside the repository");
    check(
        "volumes: ['./links:/x']",
        "`app/links/out`: it leads outside",
    );
    check(
        "volumes: ['./lfs:/x']",
        "`app/lfs/video`: it is stored in Git LFS, which is not supported yet",
    );
    check(
        "volumes: ['./vendor:/x']",
        "`app/vendor/module` is a submodule",
    );
    check("volumes: ['./sops.env:/x']", "SOPS");
    check("env_file: sops.env", "SOPS");
    check("env_file: links/out", "outside the repository");
    check("env_file: ../../x", "outside the repository");
    check("env_file: vendor/module/x", "submodule");
    check(
        "extends: {file: /etc/x.yaml, service: a}",
        "outside the repository",
    );
    check(
        "secrets: [s]\nsecrets: {s: {file: /etc/passwd}}",
        "outside the repository",
    );
    check(
        "secrets: [s]\nsecrets: {s: {file: large}}",
        "`app/large`: it has 1024001 bytes; the limit is 1024000",
    );
    check("build: /etc", "outside the repository");
    check("build: file:///etc", "a context must be");
    check("build: {dockerfile: /etc/passwd}", "outside the repository");
    check("build: {ssh: [default]}", "`ssh` needs");
    check(
        "build: {secrets: [s]}\nsecrets: {s: {environment: PATH}}",
        "`PATH`, which is not set",
    );
}

#[test]
fn a_changed_file_leaves_the_other_parts_of_a_bundle_unchanged() {
    let large = "0123456".repeat(200_000);
    let parts = |small: &str| {
        let spec = spec(
            "app",
            "volumes: ['./c:/c']",
            &[("c/a", small), ("c/b", &large)],
        )
        .unwrap();
        spec.services["web"].bundles[0].parts.clone()
    };
    let (old, new) = (parts("x"), parts(&"y".repeat(999)));
    assert_eq!((old.len(), &old[1..]), (3, &new[1..]));
}

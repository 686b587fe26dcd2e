//! Changes a directory between the updates of a mirror, and compares the two.

use std::fs;

use super::*;

struct Bench {
    source: tempfile::TempDir,
    mirror: Mirror,
    _data: tempfile::TempDir,
}

impl Bench {
    /// Creates files, and a mirror for which they are old.
    fn new(script: &str) -> Self {
        let (source, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mirror = Volumes::open(data.path()).unwrap().mirror().unwrap();
        let mut bench = Self {
            source,
            mirror,
            _data: data,
        };
        bench.shell(script);
        let created = fs::metadata(bench.source.path()).unwrap().ctime();
        // The mirror distrusts the times of the last seconds.
        while (crate::now_ms() / 1_000).cast_signed() <= created + ROUNDED_SECONDS + 1 {
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        bench.update(&|_| Ok(())).unwrap();
        bench
    }

    fn shell(&self, script: &str) -> String {
        let mut command = std::process::Command::new("sh");
        command
            .args(["-ec", script])
            .current_dir(self.source.path());
        let output = command
            .env("COPY", self.mirror.path().join("data"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn update(&mut self, permit: Permit<'_>) -> io::Result<u64> {
        let top = File::open(self.source.path())?.into();
        self.mirror
            .update(vec![("data".to_owned(), top)], true, permit)
    }

    fn has_times(&self) -> bool {
        rustix::fs::statfs(self.source.path()).unwrap().f_type != libc::TMPFS_MAGIC
    }
}

#[test]
fn changed_and_moved_files_are_copied_and_the_others_are_placeholders() {
    let mut bench = Bench::new(
        "mkdir a b gone; seq 99999 >same; ln same b/link; seq 99999 >big; echo 1 >a/file; echo 2 >gone/file
         echo 3 >kind; truncate -s 1G sparse",
    );
    bench.shell(
        "printf X | dd of=big bs=1 seek=300000 conv=notrunc; mv a moved; rm -r gone kind; mkdir kind
         echo new >kind/new; ln kind/new twin; ln -s same symlink; echo end >>sparse",
    );
    bench.update(&|_| Ok(())).unwrap();
    bench.shell("truncate -s 400000 big; rm twin; echo other >twin");
    let placeholders = bench.update(&|_| Ok(())).unwrap();

    let list =
        "find . -printf '%p %y %m %n %Ts %l\\n' | sort; find . -type f -printf '%p %s\\n' | sort";
    assert_eq!(bench.shell(list), bench.shell(&format!("cd $COPY; {list}")));
    bench.shell("for file in big moved/file kind/new twin; do cmp $file $COPY/$file; done");
    assert_eq!(bench.shell("tail -c 4 $COPY/sparse"), "end\n");
    let metadata = |top: &Path, name: &str| fs::metadata(top.join(name)).unwrap();
    let copy = bench.mirror.path().join("data");
    assert!(metadata(&copy, "sparse").blocks() < 2_000);
    let is_same_time = |name| {
        metadata(&copy, name).modified().unwrap()
            == metadata(bench.source.path(), name).modified().unwrap()
    };
    assert!(!is_same_time("big") && !is_same_time("moved/file"));
    if bench.has_times() {
        assert_eq!((placeholders, metadata(&copy, "same").blocks()), (2, 0));
        assert!(is_same_time("same"));
        // One name would be a placeholder, and the other would pass for a copy.
        bench.shell("mv b c");
        let error = bench.update(&|_| Ok(())).unwrap_err();
        assert!(error.to_string().contains("hard links"), "{error}");
    }
}

#[test]
fn a_refusal_ends_the_update() {
    let mut bench = Bench::new("true");
    bench.shell("seq 99999 >big");
    let error = bench.update(&|_| Err(io::ErrorKind::StorageFull.into()));
    assert_eq!(error.unwrap_err().kind(), io::ErrorKind::StorageFull);
}

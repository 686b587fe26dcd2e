//! Runs `orc` as an ordinary user of a machine.
//!
//! [`Machine::new`] does so if `ORC_TESTS_AS_USER` is set, or if the tests run without root. The test program is then root in a
//! user namespace, and its machines have a user with some of its subordinate ids.
#![allow(unsafe_code)] // Only a program with one thread can enter a user namespace, and the test harness starts several.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use host_ops::abilities::Abilities;
use host_ops::user_namespace::{self, Ids};

use super::{Machine, Outcome};

/// The id of the user, and of the user's group.
const USER: u32 = 1000;
/// The scenarios that need root, by the beginning of their names.
const ONLY_ROOT: &str = include_str!("../only-root.txt");

#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = become_root;

extern "C" fn become_root() {
    // A failure halfway would leave this program without any id, so another one tries first.
    let is_allowed = || {
        let trial = Command::new("unshare")
            .args([
                "--map-auto",
                "--map-root-user",
                "--net",
                "--mount",
                "--pid",
                "--fork",
                "--mount-proc",
                "true",
            ])
            .output();
        trial.is_ok_and(|trial| trial.status.success())
    };
    let has_ids = || {
        Abilities::detect()
            .ids
            .is_some_and(|ids| ids.highest.0 >= 1 << 16)
    };
    if !rustix::process::geteuid().is_root() && has_ids() && is_allowed() {
        let failure = user_namespace::create().expect("create a user namespace");
        assert_eq!(failure, None);
    }
}

/// Skips the scenario unless the test program can create machines.
pub(super) fn skip_without_namespaces() {
    if !rustix::process::geteuid().is_root() {
        skip::needs("root, or subordinate ids and the package `uidmap`");
    }
    if Ids::of_process().is_none() {
        skip::unless_privileged();
    }
    skip::unless_temp_holds_layers();
}

/// Returns whether scenarios run as a user. Skips those that need root then.
pub(super) fn is_default() -> bool {
    let is_default = Ids::of_process().is_some() || std::env::var_os("ORC_TESTS_AS_USER").is_some();
    if is_default && super::is_listed(ONLY_ROOT) {
        skip::kernel_lacks("root");
    }
    is_default
}

/// Returns a path of the program that the engine can mount, also if the user cannot enter the target directory.
pub(crate) fn mountable_program() -> &'static str {
    match is_default() {
        true => "/run/programs/orc",
        false => super::program(),
    }
}

impl Machine {
    /// Creates a machine whose user runs `orc`.
    pub(crate) fn for_user(name: &str) -> Self {
        super::follower::skip_own_setup();
        let machine = Self::bare(name);
        machine.add_user();
        machine
    }

    /// Adds the user, and a program `orc` in the path that runs the real one as that user.
    pub(crate) fn add_user(&self) {
        self.add_user_with(super::program());
    }

    /// Like [`Machine::add_user`], with another build of `orc`.
    pub(crate) fn add_user_with(&self, program: &str) {
        skip::unless_installed(&["newuidmap", "setpriv"]);
        let program = Path::new(program);
        let (home, as_user) = (self.path(""), self.path("as-user"));
        let (home, programs) = (
            home.display(),
            program.parent().expect("it is in a directory").display(),
        );
        // Root writes the files of a scenario.
        let switch = format!(
            "#!/bin/sh\n/bin/chown -hR --from=0 {USER}:{USER} {home}work; /bin/chown -fhR {USER} {home}work/etc; /bin/chown -f --from=0 {USER}:{USER} {home}data {home}data/run\n\
             PATH={home}bin:/run/setuid:$PATH USER=tester exec /usr/bin/setpriv --reuid {USER} --regid {USER} --clear-groups \"$@\"\n"
        );
        let orc = format!(
            "#!/bin/sh\nexec {} {home}bin/orc \"$@\"\n",
            as_user.display()
        );
        for (path, script) in [(as_user, switch), (self.path("users-orc"), orc)] {
            // A script that this program has open for writing could not be executed while another test forks.
            let source = path.with_extension("text");
            fs::write(&source, script).expect("write a script");
            Command::new("install")
                .args([source, path])
                .status()
                .expect("install it");
        }
        fs::set_permissions(self.path(""), PermissionsExt::from_mode(0o755))
            .expect("open the home");
        chown(self.path(""), Some(USER), Some(USER)).expect("give the home away");
        // The user may be unable to reach the program, and in a user namespace, the host's setuid programs have no owner.
        self.shell(&format!(
            "set -e; cd {home}; mkdir bin /run/setuid; mount --bind '{programs}' bin; ln -s {home}bin /run/programs
             printf '[safe]\\ndirectory = *\\n' >.gitconfig
             install -m 4755 $(command -v newuidmap) $(command -v newgidmap) /run/setuid
             {{ grep -v ':x:{USER}:' /etc/passwd; echo tester:x:{USER}:{USER}::{home}:/bin/sh; }} >passwd; : >subids
             mount --bind passwd /etc/passwd; mount --bind subids /etc/subuid; mount --bind subids /etc/subgid"
        ))
        .ok();
        self.give_subordinate_ids();
    }

    pub(crate) fn give_subordinate_ids(&self) {
        let first = USER + 1;
        let count = Ids::of_process()
            .map_or(u32::MAX, |ids| ids.highest.0.min(ids.highest.1) - first)
            .min(1 << 16);
        // Images use the id 65534. In a user namespace, that takes the ids below the user's, too.
        let low = if count < 1 << 16 {
            format!("echo tester:1:{};", USER - 1)
        } else {
            String::new()
        };
        self.shell(&format!(
            "{{ echo tester:{first}:{count}; {low} }} | tee /etc/subuid >/etc/subgid"
        ))
        .ok();
    }

    /// Restores the user after a reboot.
    pub(super) fn add_user_again(&self) {
        if fs::remove_dir(self.path("bin")).is_ok() {
            self.add_user();
        }
    }

    /// Runs a script as the user. It stops at the first error.
    pub(crate) fn as_user(&self, script: &str) -> Outcome {
        self.program(&self.path("as-user"), &["sh", "-ec", script])
    }
}

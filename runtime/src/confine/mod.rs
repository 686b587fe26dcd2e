//! The last steps before a program runs in a container, both for the main process and for every `exec`: limits, working
//! directory, system call filter, capabilities, user, and finally execve(2).
//!
//! [`become_program`] performs all of them. Its process must have one thread, its final descriptors, and be in the
//! container's namespaces, cgroups and root filesystem. An `exec` calls the steps one by one, because its process
//! must be restricted before the container can see it.
#![allow(unsafe_code)] // execve, signal dispositions and seccomp(2) have no safe wrapper here.

pub(crate) mod caps;
mod file_caps;
pub(crate) mod own_ids;
pub(crate) mod profile;
pub(crate) mod search;
pub(crate) mod seccomp;
mod syscalls;
mod syscalls_32;
mod ulimits;

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;

use nix::sched::{CloneFlags, unshare};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use rustix::process::{Gid, Uid};
use rustix::thread::{CapabilitySets, set_capabilities};

use crate::bundle::Failure;
use crate::config::Ulimit;
use crate::user::Ids;
use caps::Caps;
pub(crate) use own_ids::enter_user_namespace;
use seccomp::Filter;
pub(crate) use ulimits::{limit_processes, resource};
use ulimits::{set_ulimit, with_default_nofile};

/// A program, and the properties of its process that the last steps set.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) args: Vec<String>,
    /// The complete environment.
    pub(crate) env: Vec<(String, String)>,
    pub(crate) cwd: String,
    /// Whether a missing working directory is created.
    pub(crate) creates_cwd: bool,
    pub(crate) user: Ids,
    pub(crate) own_ids: Option<own_ids::OwnIds>,
    pub(crate) users: Option<std::rc::Rc<crate::user_namespace::Users>>,
    /// The AppArmor profile that the program gets.
    pub(crate) apparmor: Option<String>,
    /// The bounding set. For root, also the permitted and effective sets.
    pub(crate) caps: Caps,
    /// `None` allows all system calls.
    pub(crate) filter: Option<Filter>,
    pub(crate) no_new_privileges: bool,
    pub(crate) ulimits: Vec<Ulimit>,
    pub(crate) oom_score_adj: i32,
    /// With an init program: the position of the actual command in `args`, which must exist. `args[0]` is the init
    /// program.
    pub(crate) init: Option<usize>,
}

/// Restricts this process and executes the program. Returns only if that fails.
pub(crate) fn become_program(process: &Process) -> Failure {
    let confined = set_limits(process)
        .and_then(|()| enter_user_namespace(process))
        .and_then(|()| own_mounts(process))
        .and_then(|()| restrict(process));
    match confined.and_then(|()| limit_processes(process)) {
        Ok(()) => execute(process),
        Err(failure) => failure,
    }
}

/// Lets a container with a user namespace and `CAP_SYS_ADMIN` mount, and set its host name. The host's root owns the namespaces
/// that it was created with. The kernel locks the copied mounts, so what they hide stays hidden.
fn own_mounts(process: &Process) -> Result<(), Failure> {
    if process.users.is_none() || !process.caps.contains(caps::SYS_ADMIN) {
        return Ok(());
    }
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS)
        .map_err(failed("cannot copy the container's mounts"))
}

/// Sets limits and the AppArmor profile, which requires capabilities and the `/proc` of the process's own pid namespace.
pub(crate) fn set_limits(process: &Process) -> Result<(), Failure> {
    reset_signals();
    set_oom_score(process.oom_score_adj)?;
    process.apparmor.as_deref().map_or(Ok(()), set_profile)?;
    with_default_nofile(&process.ulimits)
        .iter()
        .try_for_each(set_ulimit)
}

/// Enters the working directory, and drops all privileges that the program must not have. The caller must be in the
/// container's mount namespace.
///
/// The order matters. Without `no_new_privileges`, installing the filter requires CAP_SYS_ADMIN, so it comes before the
/// capabilities are dropped, and must allow the calls that follow.
pub(crate) fn restrict(process: &Process) -> Result<(), Failure> {
    enter_directory(&process.cwd, process.creates_cwd)?;
    give_terminal(&process.user);
    if !process.no_new_privileges {
        install(process.filter.as_ref())?;
    }
    drop_privileges(process)?;
    if process.no_new_privileges {
        rustix::thread::set_no_new_privs(true).map_err(failed("cannot set no_new_privileges"))?;
        install(process.filter.as_ref())?;
    }
    Ok(())
}

/// Resets all signals, because the program would inherit ignored ones (Rust ignores SIGPIPE) and blocked ones.
fn reset_signals() {
    // The kernel's struct sigaction with SIG_DFL, no flags and an empty mask. Calls the kernel directly, because the C
    // library's function cannot reset signals 32 and 33.
    let default = [0_u64; 4];
    for signal in 1..=64 {
        // SAFETY: the kernel reads 32 existing bytes, and rejects signals that cannot be changed.
        unsafe {
            libc::syscall(
                libc::SYS_rt_sigaction,
                signal,
                default.as_ptr(),
                std::ptr::null::<u64>(),
                size_of::<u64>(),
            );
        }
    }
    let _ = nix::sys::signal::SigSet::empty().thread_set_mask();
}

fn set_oom_score(score: i32) -> Result<(), Failure> {
    let current = fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
    if current.trim() == score.to_string() {
        return Ok(());
    }
    match fs::write("/proc/self/oom_score_adj", score.to_string()) {
        // Lowering the score requires CAP_SYS_RESOURCE, which nested engines may lack. Only fails for negative scores,
        // which protect from the OOM killer.
        Err(error) if score < 0 => Err(failed("cannot set oom_score_adj")(error)),
        _ => Ok(()),
    }
}

/// Chooses the AppArmor profile for the next execve(2).
fn set_profile(name: &str) -> Result<(), Failure> {
    let write = || {
        let flags = OFlags::WRONLY | OFlags::CLOEXEC;
        let proc = rustix::fs::open("/proc", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        // A container that could put an ordinary file there would run unconfined (CVE-2019-16884).
        if rustix::fs::fstatfs(&proc)?.f_type != rustix::fs::PROC_SUPER_MAGIC {
            return Err(Errno::XDEV);
        }
        let open = |path| openat2(&proc, path, flags, Mode::empty(), ResolveFlags::NO_XDEV);
        let file =
            open("thread-self/attr/apparmor/exec").or_else(|_| open("thread-self/attr/exec"))?;
        rustix::io::write(file, format!("exec {name}").as_bytes()).map(drop)
    };
    write().map_err(|error| match error {
        Errno::NOENT => Failure::new(format!(
            "the host has not loaded the AppArmor profile `{name}`; hint: run `apparmor_parser -r FILE` there"
        )),
        error => failed("cannot set the AppArmor profile")(error),
    })
}

/// Enters the working directory, and may create it. Works as root, like runc, because a directory that only
/// root can enter is valid.
fn enter_directory(cwd: &str, creates: bool) -> Result<(), Failure> {
    let missing = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    let entered = match std::env::set_current_dir(cwd) {
        Err(error) if creates && missing(&error) => {
            fs::create_dir_all(cwd).and_then(|()| std::env::set_current_dir(cwd))
        }
        other => other,
    };
    entered
        .map_err(|error| Failure::command(126, format!("working directory `{cwd}`: {error}")))?;
    // If the directory is outside of the root filesystem (CVE-2024-21626), its path does not begin with a slash.
    match rustix::process::getcwd(Vec::new()) {
        Ok(path) if path.as_bytes().starts_with(b"/") => Ok(()),
        _ => Err(Failure::command(
            126,
            format!("working directory `{cwd}` is outside of the container"),
        )),
    }
}

/// Makes the user the owner of the terminal, so that the program can open `/dev/stdout`. Pipes have their owner
/// already.
fn give_terminal(user: &Ids) {
    // SAFETY: descriptors 0 to 2 are always open here.
    let stdin = unsafe { BorrowedFd::borrow_raw(0) };
    if rustix::termios::isatty(stdin) {
        let _ = rustix::fs::fchown(stdin, Some(Uid::from_raw(user.uid)), None);
    }
}

fn install(filter: Option<&Filter>) -> Result<(), Failure> {
    for program in filter.iter().flat_map(|filter| &filter.0) {
        let length = u16::try_from(program.len())
            .map_err(|_| Failure::new("the seccomp filter is too long"))?;
        let fprog = libc::sock_fprog {
            len: length,
            filter: program.as_ptr().cast_mut().cast(),
        };
        // SAFETY: `fprog` points to `length` instructions that live until the call returns. The kernel copies and
        // checks them. seccompiler's sock_filter has the same fields as libc's. Its own function cannot be used,
        // because it always sets no_new_privileges.
        let done = unsafe {
            libc::syscall(
                libc::SYS_seccomp,
                libc::SECCOMP_SET_MODE_FILTER,
                0,
                &raw const fprog,
            )
        };
        if done != 0 {
            return Err(failed("cannot install the seccomp filter")(
                io::Error::last_os_error(),
            ));
        }
    }
    Ok(())
}

/// Drops capabilities and sets user and groups. Root keeps `caps`. Other users keep none, but executables may give them
/// those of the bounding set. No capability is inheritable (CVE-2022-24769), except as [`own_ids`] says.
fn drop_privileges(process: &Process) -> Result<(), Failure> {
    let Ids {
        uid, gid, groups, ..
    } = &process.user;
    for number in 0..u64::BITS {
        let cap = Caps(1 << number);
        if !process.caps.contains(cap)
            && rustix::thread::capability_is_in_bounding_set(cap.set()).is_ok()
        {
            rustix::thread::remove_capability_from_bounding_set(cap.set())
                .map_err(failed("cannot drop capabilities"))?;
        }
    }
    let _ = rustix::thread::clear_ambient_capability_set();
    let groups: Vec<Gid> = groups.iter().copied().map(Gid::from_raw).collect();
    if !groups.is_empty() {
        rustix::thread::set_thread_groups(&groups)
            .map_err(failed("cannot set supplementary groups"))?;
    }
    let gid = Gid::from_raw(*gid);
    rustix::thread::set_thread_res_gid(gid, gid, gid).map_err(failed("cannot set the group"))?;
    let own = Uid::from_raw(*uid);
    rustix::thread::set_thread_res_uid(own, own, own).map_err(failed("cannot set the user"))?;
    let held = rustix::thread::capabilities(None).map_err(failed("cannot read capabilities"))?;
    let allowed = process.caps.and(Caps(held.permitted.bits()));
    let ambient = process
        .own_ids
        .as_ref()
        .map_or(Caps(0), |_| allowed.and(own_ids::KEPT));
    let kept = if *uid == 0 { allowed } else { ambient };
    let sets = CapabilitySets {
        effective: kept.set(),
        permitted: kept.set(),
        inheritable: ambient.set(),
    };
    let raise = |cap| rustix::thread::configure_capability_in_ambient_set(cap, true);
    set_capabilities(None, sets)
        .and_then(|()| ambient.set().iter().try_for_each(raise))
        .map_err(failed("cannot set capabilities"))
}

/// Executes the program in this process. Returns only if that fails.
pub(crate) fn execute(process: &Process) -> Failure {
    let path = process
        .env
        .iter()
        .rev()
        .find(|(name, _)| name == "PATH")
        .map_or("", |(_, value)| value);
    let found = match process.init {
        None => search::find(&process.args, 0, path),
        Some(command) => {
            search::find(&process.args, command, path).map(|_| process.args[0].clone())
        }
    };
    let program = match found {
        Ok(program) => program,
        Err(failure) => return failure,
    };
    let (Some(file), Some(args), Some(env)) = (
        CString::new(program.as_str()).ok(),
        c_strings(process.args.iter().cloned()),
        c_strings(
            process
                .env
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        ),
    ) else {
        return Failure::command(
            126,
            format!("`{program}`: an argument or environment variable contains a zero byte"),
        );
    };
    match nix::unistd::execve(&file, &args, &env) {
        Ok(never) => match never {},
        Err(error) => exec_failure(&program, error.into(), process.caps),
    }
}

fn c_strings(strings: impl Iterator<Item = String>) -> Option<Vec<CString>> {
    strings.map(|string| CString::new(string).ok()).collect()
}

/// Explains why a process in a container could not start a command.
pub(crate) fn spawn_failure(command: &str, error: io::Error) -> Failure {
    let is_allowed =
        |bit: &u64| rustix::thread::capability_is_in_bounding_set(Caps(*bit).set()) == Ok(true);
    let bits = (0..u64::BITS).map(|number| 1 << number);
    let caps = Caps(bits.filter(is_allowed).sum());
    let path = std::env::var("PATH").unwrap_or_default();
    match search::find(&[command.to_owned()], 0, &path) {
        Ok(program) => exec_failure(&program, error, caps),
        Err(failure) => failure,
    }
}

fn exec_failure(program: &str, error: io::Error, caps: Caps) -> Failure {
    match error.raw_os_error() {
        // The file was found before, so its interpreter must be missing.
        Some(libc::ENOENT) => {
            let reason = match crate::interpreter::of(program).first() {
                Some(name) if !Path::new(name).exists() => {
                    crate::interpreter::missing(program, name)
                }
                _ => format!("`{program}` needs an interpreter or loader that is not in the image"),
            };
            Failure::command(127, reason)
        }
        Some(libc::ENOEXEC) => Failure::command(
            126,
            format!(
                "`{program}` is neither a binary for the host's architecture nor a script that begins with `#!`; install the package `qemu-user-static` to run binaries for other architectures"
            ),
        ),
        Some(libc::EPERM) => {
            let missing = file_caps::required(Path::new(program)).minus(caps).names();
            match missing.is_empty() {
                true => Failure::command(126, format!("`{program}` cannot be executed: {error}")),
                false => Failure::command(
                    126,
                    format!(
                        "`{program}` requires capabilities that the container lacks: {0}; hint: add `cap_add: [{0}]`",
                        missing.join(", ")
                    ),
                ),
            }
        }
        _ => Failure::command(126, format!("`{program}` cannot be executed: {error}")),
    }
}

fn failed<E: Into<io::Error>>(doing: &'static str) -> impl FnOnce(E) -> Failure {
    move |error| Failure::new(format!("{doing}: {}", error.into()))
}

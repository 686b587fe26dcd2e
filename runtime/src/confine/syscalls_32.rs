//! The system calls of 32-bit programs on a 64-bit host, for example in i386 and armhf images, SteamCMD or Wine. They
//! have their own numbers. The names are those of [`super::syscalls`], and of older or 32-bit variants.
//!
//! `socketcall` has its arguments behind a pointer that no filter can follow. Old C libraries have no other way to
//! create a socket, so it is allowed, as in Docker.

use super::syscalls::Call;

/// Variants that every container may call, where they exist.
const VARIANTS: &str = "
    _llseek _newselect access alarm arm_fadvise64_64 arm_sync_file_range chmod chown chown32 clock_adjtime64
    clock_getres_time64 clock_gettime64 clock_nanosleep_time64 creat dup2 epoll_create epoll_wait eventfd
    fadvise64_64 fchown32 fcntl64 fork fstat64 fstatat64 fstatfs64 ftruncate64 futex_time64 futimesat
    get_thread_area getdents getegid32 geteuid32 getgid32 getgroups32 getpgrp getresgid32 getresuid32 getuid32
    inotify_init io_pgetevents_time64 ipc lchown lchown32 link lstat lstat64 mkdir mknod mmap2 modify_ldt
    mq_timedreceive_time64 mq_timedsend_time64 open pause pipe poll ppoll_time64 pselect6_time64 readlink recv
    recvmmsg_time64 rename rmdir rt_sigtimedwait_time64 sched_rr_get_interval_time64 select semtimedop_time64
    send sendfile64 set_thread_area setfsgid32 setfsuid32 setgid32 setgroups32 setregid32 setresgid32
    setresuid32 setreuid32 setuid32 signalfd sigprocmask sigreturn socketcall stat stat64 statfs64 symlink time
    timer_gettime64 timer_settime64 timerfd_gettime64 timerfd_settime64 truncate64 ugetrlimit unlink utime
    utimensat_time64 utimes vfork waitpid
";

/// The private calls of ARM, which are outside of its table. No thread can start without `set_tls`.
const ARM_PRIVATE: [Call; 4] = [
    ("breakpoint", 0xf_0001),
    ("cacheflush", 0xf_0002),
    ("set_tls", 0xf_0005),
    ("get_tls", 0xf_0006),
];

/// A 32-bit architecture. The values are `AUDIT_ARCH_*` of linux/audit.h.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Arch32 {
    I386 = 0x4000_0003,
    Arm = 0x4000_0028,
}

impl Arch32 {
    /// The architecture that this host runs beside its own.
    pub(crate) const OF_HOST: Self = match cfg!(target_arch = "aarch64") {
        true => Self::Arm,
        false => Self::I386,
    };

    /// Returns the calls that correspond to these calls of 64-bit programs.
    pub(crate) fn translate(self, native: &[Call]) -> Vec<Call> {
        let names = native.iter().map(|(name, _)| *name);
        let umount = names
            .clone()
            .any(|name| name == "umount2")
            .then_some("umount");
        names
            .chain(umount)
            .chain(VARIANTS.split_whitespace())
            .filter_map(|name| Some((name, self.number(name)?.into())))
            .chain(self.private_calls().iter().copied())
            .collect()
    }

    /// Returns the calls whose numbers are above those of the newest call.
    pub(crate) fn private_calls(self) -> &'static [Call] {
        match self {
            Self::I386 => &[],
            Self::Arm => &ARM_PRIVATE,
        }
    }

    /// Returns the OCI names of the 64-bit architecture and of this one.
    pub(crate) fn oci_names(self) -> [&'static str; 2] {
        match self {
            Self::I386 => ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"],
            Self::Arm => ["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"],
        }
    }

    pub(super) fn number(self, name: &str) -> Option<i32> {
        Some(match self {
            Self::I386 => name.parse::<syscalls::x86::Sysno>().ok()?.id(),
            Self::Arm => name.parse::<syscalls::arm::Sysno>().ok()?.id(),
        })
    }
}

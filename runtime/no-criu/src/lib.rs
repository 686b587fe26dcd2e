//! Replaces `rust-criu`, the client of a program that writes checkpoints of containers.
//!
//! libcontainer requires that crate, which brings a second protobuf library with its compiler: a tenth of the time to
//! build orc. Because orc makes no checkpoints, this crate only has the items that libcontainer names. [`Criu::new`]
//! always fails, so the other functions can never run.

use std::fmt;
use std::os::fd::RawFd;

/// A type without values, because CRIU is not available.
#[derive(Debug)]
pub enum Criu {}

/// The parameter type of [`Criu::cgroups_mode`], without values.
#[derive(Clone, Debug)]
pub enum CgMode {}

/// The error of [`Criu::new`].
#[derive(Debug)]
pub struct CriuError;

impl fmt::Display for CriuError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("checkpoints are not supported")
    }
}

impl std::error::Error for CriuError {}

/// Defines the functions that configure a checkpoint.
macro_rules! settings {
    ($($name:ident($($value:ty),+);)+) => {
        impl Criu {
            $(
                #[doc = "Never called."]
                pub fn $name(&mut self, $(_: $value),+) {
                    match *self {}
                }
            )+
        }
    };
}

settings! {
    add_external(String);
    cgroups_mode(CgMode);
    set_empty_net_ns(bool);
    set_ext_unix_sk(bool);
    set_external_mount(String, String);
    set_file_locks(bool);
    set_images_dir_fd(RawFd);
    set_leave_running(bool);
    set_link_remap(bool);
    set_log_file(String);
    set_log_level(i32);
    set_manage_cgroups(bool);
    set_orphan_pts_master(bool);
    set_page_server(String, i32);
    set_pid(i32);
    set_root(String);
    set_shell_job(bool);
    set_tcp_established(bool);
    set_tcp_skip_in_flight(bool);
    set_work_dir_fd(RawFd);
}

impl Criu {
    /// Always fails.
    pub fn new() -> Result<Self, CriuError> {
        Err(CriuError)
    }

    /// Never called.
    pub fn get_criu_version(&mut self) -> Result<u32, CriuError> {
        match *self {}
    }

    /// Never called.
    pub fn dump(&mut self) -> Result<(), CriuError> {
        match *self {}
    }
}

/// Returns CRIU's key for an external namespace. Never used.
pub fn criu_ns_to_key(_: &str) -> String {
    String::new()
}

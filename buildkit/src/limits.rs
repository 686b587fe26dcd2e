//! The limits of the server.

use std::time::Duration;

/// Running calls of one connection. A build needs three, and further ones wait in the client.
pub(crate) const CALLS: u32 = 1_024;
/// Bytes of a message from a client, such as the options of a build, or a secret.
pub(crate) const MESSAGE_BYTES: usize = 4 << 20;
/// The time in which the other calls and the session of a build must arrive.
pub(crate) const ARRIVAL_WAIT: Duration = Duration::from_secs(30);
/// The time for which a client may send nothing during a transfer of files.
pub(crate) const SILENCE: Duration = Duration::from_secs(120);
/// Updates of a build's progress that wait for their reader. Output may use half of them, and further output is dropped.
pub(crate) const UPDATES: usize = 4_096;
/// The least time between two updates about a transfer.
pub(crate) const UPDATE_PAUSE: Duration = Duration::from_millis(100);
/// Parts of a stream that wait for its reader.
pub(crate) const STREAM_PARTS: usize = 16;
/// Files and directories of a context or an output.
pub(crate) const FILES: usize = 1_000_000;
/// Bytes of their names and attributes.
pub(crate) const LISTING_BYTES: usize = 256 << 20;
/// Bytes of the files of a context, an OCI layout or an output.
pub(crate) const CONTENT_BYTES: u64 = 16 << 30;
/// Contexts whose lists of files are kept. The engine keeps as many copies.
pub(crate) const LISTINGS: usize = 32;
/// Files that a client sends at the same time.
pub(crate) const BATCH_FILES: usize = 128;
/// Bytes of these files, which wait in memory. A larger file travels alone.
pub(crate) const BATCH_BYTES: u64 = 4 << 20;
/// Paths that a build names when it asks for a context. With more, it asks for all files.
pub(crate) const NAMED_PATHS: usize = 1_000;
/// Links on the way to a Dockerfile or an ignore file.
pub(crate) const LINKS: usize = 40;
/// Secrets of a build, and its SSH agents.
pub(crate) const SECRETS: usize = 256;
/// Open connections of a build to one SSH agent.
pub(crate) const AGENT_CONNECTIONS: usize = 64;
/// Blobs of an image in an OCI layout.
pub(crate) const BLOBS: usize = 1_024;
/// Bytes of a Dockerfile that travels with an error, so that the client can show the line.
pub(crate) const QUOTED_BYTES: usize = 64 << 10;
/// Further errors that follow the first one of a build.
pub(crate) const ERRORS: usize = 20;

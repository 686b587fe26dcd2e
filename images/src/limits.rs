//! All limits on the resources that images and volumes may use.

use std::time::Duration;

/// Size of a manifest or index, in bytes. Registries reject larger ones as well.
pub const MANIFEST_BYTES: u64 = 4 << 20;
/// Size of an image configuration, in bytes.
pub const CONFIG_BYTES: u64 = 8 << 20;
/// Number of layers of an image. The kernel mounts at most 500; Docker builds at most 127.
pub const LAYERS: usize = 256;
/// Total size of the files of a published Compose project, in bytes.
pub const PROJECT_BYTES: u64 = 16 << 20;
/// A longer wait for the disk gets a line in the log.
pub const SLOW_SYNC: Duration = Duration::from_secs(3);
/// The disk begins to write a layer whenever so many further bytes of it have been unpacked.
pub const EARLY_SYNC_BYTES: u64 = 16 << 20;
/// Bytes that each entry adds towards [`EARLY_SYNC_BYTES`], because small files take longer.
pub const ENTRY_WEIGHT_BYTES: u64 = 32 << 10;
/// Number of documents from an index to an image's manifest: an index may refer to another index.
pub const INDEX_DEPTH: usize = 3;
/// Number of platforms of one image, in a build or an archive.
pub const PLATFORMS: usize = 16;
/// Number of entries in an index.
pub const INDEX_ENTRIES: usize = 1024;
/// Size of a compressed layer, in bytes.
pub const BLOB_BYTES: u64 = 64 << 30;
/// Total size of a layer's files in bytes, holes included.
pub const LAYER_BYTES: u64 = 128 << 30;
/// Number of entries in a layer's archive.
pub const LAYER_ENTRIES: u64 = 4_000_000;
/// Maximum ratio of a layer's size without its holes to its compressed size, to stop decompression bombs ...
pub const LAYER_RATIO: u64 = 250;
/// ... which applies to layers larger than this, in bytes.
pub const LAYER_RATIO_FROM: u64 = 256 << 20;
/// Size of the headers of an archive entry (long names, attributes, sparse maps), in bytes.
pub const ENTRY_HEADER_BYTES: u64 = 1 << 20;
/// Length of a path in a layer, in bytes. This is the kernel's `PATH_MAX`.
pub const PATH_BYTES: usize = 4096;
/// Depth of directories in layers and in content that is copied to a volume. Each level needs a file descriptor.
pub const PATH_DEPTH: usize = 255;
/// Depth of directories in `orc cp` and `orc commit`. Each level needs a file descriptor.
pub const TREE_DEPTH: usize = 200;
/// Total size of a file's extended attributes, in bytes. The kernel has the same limit for names and for each
/// value.
pub const XATTR_BYTES: usize = 64 << 10;
/// Number of rejected entries that an error lists. The others are only counted.
pub const REJECTED_SHOWN: usize = 20;
/// Number of files in an image archive (`docker save`), which contains a few per layer.
pub const ARCHIVE_ENTRIES: usize = 10_000;
/// Total number of images and names in an image archive. Each one costs a write to the disk.
pub const ARCHIVE_IMAGES: usize = 1000;
/// Number of volumes that an image declares. Each container gets all of them.
pub const IMAGE_VOLUMES: usize = 100;
/// Total size of an image's labels, in bytes.
pub const IMAGE_LABEL_BYTES: usize = 1 << 20;
/// Size of Docker's configuration files, in bytes.
pub const DOCKER_CONFIG_BYTES: u64 = 1 << 20;
/// Number of Docker Hub mirrors that are tried, one after the other.
pub const MIRRORS: usize = 8;
/// Number of certificate files that are read for a registry, each of at most [`CERTIFICATE_BYTES`].
pub const CERTIFICATES: usize = 100;
/// Size of a certificate file, in bytes.
pub const CERTIFICATE_BYTES: u64 = 1 << 20;
/// Size of a response that contains a token, in bytes.
pub const TOKEN_BYTES: u64 = 1 << 20;
/// Number of redirects that a request to a registry follows.
pub const REDIRECTS: usize = 5;
/// Number of bytes that are read from a registry's error response.
pub const ERROR_TEXT_BYTES: usize = 64 << 10;
/// Number of characters of a registry's error response that are reported.
pub const ERROR_TEXT_SHOWN: usize = 500;
/// Minimum number of bytes that a download must receive ...
pub const PACE_BYTES: u64 = 64 << 10;
/// ... in each interval of this length. Otherwise it fails.
pub const PACE_TIME: Duration = Duration::from_secs(60);
/// Size of the store's journal in bytes, after which its content is written to the index file.
pub const JOURNAL_BYTES: u64 = 4 << 20;
/// Size of the store's index of images, in bytes.
pub const INDEX_FILE_BYTES: u64 = 64 << 20;
/// Length of a volume's name in bytes, which is also the name of a directory.
pub const VOLUME_NAME_BYTES: usize = 255;
/// Length of an image reference, in bytes.
pub const REFERENCE_BYTES: usize = 1024;

/// Time without any data from a registry, after which a request fails.
pub const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for uploads. Buffers hide the progress of their last megabytes, and registries verify a blob before they answer.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// The longest wait that a registry can ask for with `Retry-After`.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(120);
/// Time for one call of a credential helper, which may ask for a passphrase.
pub const HELPER_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of consecutive attempts without progress, after which a pull fails.
pub const PULL_ATTEMPTS: u32 = 5;
/// Number of continued uploads without progress. If the next one fails too, the upload begins again.
pub const UPLOAD_STALLS: u32 = 2;
/// The delay between attempts.
pub const PULL_RETRY: units::Backoff = units::Backoff {
    first_ms: 200,
    longest_ms: 5_000,
};
/// Time between two reports of an upload's progress.
pub const UPLOAD_REPORT: Duration = Duration::from_millis(200);
/// A layer is compressed in parts of this size.
pub const GZIP_PART_BYTES: usize = 1 << 20;
/// Number of these parts that are compressed at the same time.
pub const GZIP_THREADS: usize = 4;

/// Number of layers of an image that are downloaded or uploaded at the same time.
pub const PULL_PARALLEL: usize = 3;

/// Size of the buffers through which the files of a build are copied.
pub const COPY_BUFFER_BYTES: usize = 256 << 10;
/// Bytes at the beginning of a program in which linkers put the path of its loader.
pub const ELF_HEADER_BYTES: u64 = 4096;
/// The unit in which a move compares large files. The sender keeps 16 bytes for each.
pub const MOVE_BLOCK_BYTES: u64 = 256 << 10;
/// Bytes of the names in one directory of a moving volume.
pub const LISTING_BYTES: u64 = 256 << 20;
/// Parts with data that an archive lists for one file. Further holes are stored as zeros.
pub const SPARSE_PARTS: usize = 30_000;
/// The time that `cosign` gets to check an image with one key.
pub const COSIGN_TIMEOUT: Duration = Duration::from_secs(60);

/// Milliseconds for which the trash keeps an entry.
pub const TRASH_MS: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Number of entries in the trash.
pub const TRASH_ENTRIES: usize = 5_000;
/// The trash takes at most the size of its disk divided by this number ...
pub const TRASH_DISK_SHARE: u64 = 10;
/// ... not counting this many of its largest entries.
pub const TRASH_LARGE_ENTRIES: usize = 10;

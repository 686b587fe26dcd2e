//! Limits on input. If one is exceeded, the error names it.

/// Bytes of one Compose or environment file.
pub(crate) const FILE_BYTES: usize = 16 * 1024 * 1024;
/// Bytes of all files of one project together.
pub(crate) const TOTAL_BYTES: usize = 64 * 1024 * 1024;
/// Uses of files in one project, which allows five for each service of the largest stack. Repeated uses count, because
/// files that include each other twice multiply them.
pub(crate) const FILE_USES: usize = 50_000;
/// Values of one file, after aliases were expanded.
pub(crate) const NODES: usize = 1_000_000;
/// Values that the aliases of one file expand to.
pub(crate) const ALIASED: usize = 100_000;
/// Values that aliases inside anchors expand to. Such aliases multiply, so that a few lines could become gigabytes.
pub(crate) const ALIASED_AGAIN: usize = 10_000;
/// Bytes of a project after aliases, `extends` and environment files have copied its values. See `Node::weight`.
pub(crate) const EXPANDED_BYTES: usize = 48 * 1024 * 1024;
/// A copy that takes time but does not stay in memory counts toward [`EXPANDED_BYTES`] with its size divided by this.
pub(crate) const TEMPORARY_COPY_DIVISOR: usize = 16;
/// Documents of one file, and mappings after one `<<`. Each is merged into all before it.
pub(crate) const MERGED: usize = 100;
/// Assignments of one environment file.
pub(crate) const VARIABLES: usize = 500_000;
/// Maximum nesting of lists and mappings.
pub(crate) const DEPTH: usize = 100;
/// Maximum nesting of `${A:-${B:-...}}`.
pub(crate) const INTERPOLATION_DEPTH: usize = 20;
/// Bytes of one value after interpolation.
pub(crate) const INTERPOLATED_BYTES: usize = 1024 * 1024;
/// Bytes of all interpolated values of one file.
pub(crate) const INTERPOLATED_TOTAL: usize = 64 * 1024 * 1024;
/// Maximum length of a chain of `extends` or `include`.
pub(crate) const CHAIN: usize = 50;
/// Ports that one project can publish, after ranges were expanded.
pub(crate) const PORTS: usize = 100_000;
/// Number of diagnostics that are reported; the rest is only counted.
pub(crate) const FINDINGS: usize = 100;
/// The highest user or group ID, as in Docker.
pub(crate) const USER_ID: u32 = 2_147_483_647;
/// Stacks in `orc.yaml`.
pub(crate) const STACKS: usize = 1_000;
/// Previews of one stack.
pub(crate) const PREVIEWS: usize = 100;
/// Patterns in `previews.branches`.
pub(crate) const BRANCH_PATTERNS: usize = 32;
/// Paths that `discover` looks at on one level. Symbolic links can multiply them.
pub(crate) const DISCOVERED_PATHS: usize = 100_000;
/// Bytes of a value in one of orc's own attributes. A header such as `Content-Security-Policy` can be long.
pub(crate) const RULE_TEXT_BYTES: usize = 4_096;
/// Routes of one service.
pub(crate) const ROUTES: usize = 1_000;
/// Entries of a list or a mapping in a route.
pub(crate) const ROUTE_ENTRIES: usize = 256;
/// Bytes of a stack's error page.
pub const ERROR_PAGE_BYTES: usize = 256 << 10;
/// Rules in the `rewrite` of a route.
pub(crate) const REWRITES: usize = 32;
/// Bytes of the compiled pattern of a `rewrite` rule.
pub(crate) const PATTERN_BYTES: usize = 128 << 10;
/// The `requests` and the `burst` of a route's rate limit.
pub(crate) const RATE_LIMIT_REQUESTS: u32 = 1_000_000;
/// The `period` of a route's rate limit.
pub(crate) const RATE_LIMIT_PERIOD_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;
/// The time in which a client earns a whole `burst`. The proxy counts it in nanoseconds, which must not overflow.
pub(crate) const RATE_LIMIT_REFILL_MS: u64 = 30 * 86_400_000;
/// Jobs of one service.
pub(crate) const JOBS: usize = 32;
/// Words in the command of a job.
pub(crate) const JOB_WORDS: usize = 256;

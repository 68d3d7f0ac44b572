//! Limits on the results of machine drivers. Exceeding a limit is an error, unless the limit's documentation specifies
//! otherwise.
//!
//! Manual section: Machine drivers.

/// The maximum amount of a driver's standard output that is retained. Earlier output is discarded.
pub(crate) const STDOUT_BYTES: usize = 8 << 20;
/// The maximum amount of a driver's standard error that is retained. Earlier output is discarded.
pub(crate) const STDERR_BYTES: usize = 16 << 10;
/// The maximum size of a machine's console log. Only the end of a longer log is retained.
pub(crate) const CONSOLE_BYTES: usize = 64 << 10;
/// The maximum length of an error message or a state reason. Longer text is truncated.
pub(crate) const MESSAGE_BYTES: usize = 1024;
/// The maximum value of `retryAfter`. Larger values are clamped.
pub(crate) const RETRY_AFTER_S: u32 = 3600;
/// The maximum length of ids, addresses, and the names of machine types, zones, images and features.
pub(crate) const NAME_BYTES: usize = 255;
/// The maximum length of a machine's token, which must be a valid host name label.
pub(crate) const TOKEN_BYTES: usize = 63;
/// The maximum number of machine types in `shapes`.
///
/// They are stored in the replicated state.
pub(crate) const SHAPES: usize = 2000;
/// The maximum number of entries in `images`, and in `features`.
pub(crate) const IMAGES: usize = 200;
/// The maximum number of machines that one `list` call returns, over all pages.
pub(crate) const MACHINES: usize = 20_000;
/// The maximum number of pages of one `list` call.
pub(crate) const PAGES: usize = 2000;
/// The maximum length of a `nextToken`.
pub(crate) const PAGE_TOKEN_BYTES: usize = 8192;
/// The maximum number of tags on a machine.
pub(crate) const TAGS: usize = 200;
/// The maximum combined length of a tag's key and value.
pub(crate) const TAG_BYTES: usize = 2048;
/// The maximum number of drivers in the configuration file.
pub(crate) const DRIVERS: usize = 32;

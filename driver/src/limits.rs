//! Limits on what drivers return. A result over a limit is an error, unless the limit says otherwise.

/// The standard output of a program. Only its end is retained.
pub(crate) const STDOUT_BYTES: usize = 8 << 20;
/// The standard error of a program. Only its end is retained.
pub(crate) const STDERR_BYTES: usize = 16 << 10;
/// A console log. Only its end is retained.
pub(crate) const CONSOLE_BYTES: usize = 64 << 10;
/// An error message or a reason. Longer ones are truncated.
pub(crate) const MESSAGE_BYTES: usize = 1024;
/// `retryAfter`. Larger values are reduced.
pub(crate) const RETRY_AFTER_S: u32 = 3600;
/// Ids, addresses, and the names of shapes, zones, images and features.
pub(crate) const NAME_BYTES: usize = 255;
/// A token is a host name's label.
pub(crate) const TOKEN_BYTES: usize = 63;
/// Entries of `shapes`. They are stored in the replicated state.
pub(crate) const SHAPES: usize = 2000;
/// Entries of `images`, and of `features`.
pub(crate) const IMAGES: usize = 200;
/// Machines of one `list`, over all pages.
pub(crate) const MACHINES: usize = 20_000;
/// Pages of one `list`.
pub(crate) const PAGES: usize = 2000;
/// A `nextToken`.
pub(crate) const PAGE_TOKEN_BYTES: usize = 8192;
/// Tags of a machine.
pub(crate) const TAGS: usize = 200;
/// A tag's key and value together.
pub(crate) const TAG_BYTES: usize = 2048;
/// Drivers of one configuration file.
pub(crate) const DRIVERS: usize = 32;

//! Durable storage for log files, page files and control files, behind narrow traits.
//!
//! There are two implementations. [`DiskStorage`] uses a file system, through io_uring if the kernel permits it and
//! otherwise through blocking calls on a few threads ([`portable`]). The crate `redoubt-crash-sim`, for tests, is in
//! memory, and on a simulated kill loses whatever a power cut could lose. Callers run their futures with
//! [`Storage::drive`]: io_uring futures need the executor that owns the ring, and the others run on any executor.
//!
//! All implementations follow these rules, and all callers rely on them:
//!
//! 1. A completed `flush` makes durable every write that had completed before the flush began. A write that was still
//!    in progress may or may not be durable.
//! 2. A failed flush is never retried. The device is then unusable, and its contents can be known only by reopening it
//!    and reading the medium. Portable files reject further operations; simulated files behave like a kernel and lose
//!    data. Beyond its first MiB, a page file may still show the writes of the failed flush, so nothing may refer to
//!    written data before its flush has completed.
//! 3. After a crash, an unflushed write may be present, absent, or partly present, in any of its 512-byte sectors. Only
//!    a flush orders writes.
//! 4. Creating, removing and replacing a file are durable, because directories are flushed too.
//! 5. Dropping a future does not reliably cancel its operation, which may or may not take effect.

mod buffer;
mod bulk_read;
mod device;
mod disk;
mod event_loop;
mod executor;
mod glommio_backend;
mod inline_poll;
mod lock;
mod names;
pub mod portable;
mod prefixed;
mod reserve;
mod short_writes;
mod uring;
mod watch;

pub use buffer::{IO_ALIGNMENT, IoBuf, IoBufPool};
pub use bulk_read::{FileRange, MAX_BULK_READ_BYTES};
pub use device::{LogDevice, PageDevice, Storage, is_bad_sector};
pub use disk::{BackendChoice, DiskLogFile, DiskPageFile, DiskStorage, IoBackend, IoMethod};
pub use event_loop::block_on_with_poll;
pub use executor::block_on;
pub use inline_poll::wake_and_poll_inline;
pub use lock::{DirectoryLock, LockError};
pub use names::check_name;
pub use prefixed::PrefixedStorage;
pub use reserve::DiskReserve;
pub use watch::SocketWatch;

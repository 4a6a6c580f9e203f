//! Checks whether this process can use io_uring.

use io_uring::{IoUring, Probe, opcode};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// The minimum RLIMIT_MEMLOCK that glommio requires to create a ring.
const MEMLOCK_BYTES: u64 = 512 << 10;

/// Returns a log message explaining why glommio cannot be used, or `None` if it can.
///
/// A plain io_uring is tried first, because glommio panics if the kernel or a seccomp filter denies it a ring. Only if
/// that works is a whole executor created and dropped.
pub(crate) fn unavailable_reason() -> Option<String> {
    io_uring_unavailable_reason().or_else(memlock_limit_error).or_else(|| {
        let made = super::new_executor();
        made.err().map(|error| format!("glommio cannot start: {error}"))
    })
}

/// Returns the reason why this process cannot create an io_uring with all required file operations, or `None` if it
/// can.
pub(crate) fn io_uring_unavailable_reason() -> Option<String> {
    let ring = match IoUring::new(4) {
        Ok(ring) => ring,
        Err(error) => return Some(format!("io_uring is refused: {error}{}", io_uring_denial_cause(&error))),
    };
    let mut probe = Probe::new();
    if let Err(error) = ring.submitter().register_probe(&mut probe) {
        return Some(format!("io_uring cannot be probed: {error}"));
    }
    let needed = [
        ("read", opcode::Read::CODE),
        ("fixed read", opcode::ReadFixed::CODE),
        ("write", opcode::Write::CODE),
        ("fixed write", opcode::WriteFixed::CODE),
        ("fsync", opcode::Fsync::CODE),
        ("open", opcode::OpenAt::CODE),
        ("close", opcode::Close::CODE),
        ("statx", opcode::Statx::CODE),
        ("timeout", opcode::Timeout::CODE),
        ("poll", opcode::PollAdd::CODE),
    ];
    let missing = needed.iter().find(|(_, code)| !probe.is_supported(*code));
    missing.map(|(name, _)| format!("this kernel's io_uring has no {name}"))
}

/// Returns a message suffix that names the cause of an io_uring denial. The error code alone does not distinguish a
/// seccomp filter from the kernel setting.
fn io_uring_denial_cause(error: &std::io::Error) -> &'static str {
    let has_line =
        |path, line| std::fs::read_to_string(path).is_ok_and(|text| text.lines().any(|own| own == line));
    let is_disabled =
        ["1", "2"].into_iter().any(|level| has_line("/proc/sys/kernel/io_uring_disabled", level));
    match Errno::from_io_error(error) {
        Some(Errno::PERM) if is_disabled => ", by the setting kernel.io_uring_disabled",
        Some(Errno::PERM | Errno::NOSYS) if has_line("/proc/self/status", "Seccomp:\t2") => {
            ", under a seccomp profile; Redoubt's seccomp.json allows it"
        }
        _ => "",
    }
}

fn memlock_limit_error() -> Option<String> {
    let limit = getrlimit(Resource::Memlock).current?;
    (limit < MEMLOCK_BYTES).then(|| {
        format!("at most {} KiB of memory may be locked, and 512 KiB are needed (ulimit -l)", limit >> 10)
    })
}

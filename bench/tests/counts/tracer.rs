//! Counts the system calls of a child process. It uses ptrace(2), as strace does, so that it works on any machine.

use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;

/// An upper bound on system call numbers on every architecture.
const SYSCALL_NUMBER_LIMIT: usize = 512;

/// The display names of the system calls that servers make for transactions.
const SYSCALL_NAMES: &[(libc::c_long, &str)] = &[
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_epoll_wait, "epoll_wait"),
    (libc::SYS_read, "read"),
    (libc::SYS_write, "write"),
    (libc::SYS_readv, "readv"),
    (libc::SYS_writev, "writev"),
    (libc::SYS_pread64, "pread64"),
    (libc::SYS_pwrite64, "pwrite64"),
    (libc::SYS_preadv2, "preadv2"),
    (libc::SYS_pwritev2, "pwritev2"),
    (libc::SYS_sendto, "sendto"),
    (libc::SYS_recvfrom, "recvfrom"),
    (libc::SYS_futex, "futex"),
    (libc::SYS_epoll_pwait, "epoll_pwait"),
    (libc::SYS_io_uring_enter, "io_uring_enter"),
    (libc::SYS_sched_yield, "sched_yield"),
    (libc::SYS_madvise, "madvise"),
    (libc::SYS_fsync, "fsync"),
    (libc::SYS_fdatasync, "fdatasync"),
];

/// The count of each system call, by number.
#[derive(Clone, Debug, Default)]
pub struct SyscallCounts(BTreeMap<usize, f64>);

impl SyscallCounts {
    /// Returns the calls made since an earlier snapshot.
    pub fn difference_since(&self, earlier: &SyscallCounts) -> SyscallCounts {
        self.per_extra_transaction(earlier, 1)
    }

    /// Returns the difference from a shorter run's counts, divided by `transactions`.
    pub fn per_extra_transaction(&self, shorter: &SyscallCounts, transactions: u32) -> SyscallCounts {
        let of = |calls: &SyscallCounts, number: &usize| calls.0.get(number).copied().unwrap_or_default();
        let each = |number: &usize| (of(self, number) - of(shorter, number)) / f64::from(transactions);
        SyscallCounts(self.0.keys().map(|number| (*number, each(number))).collect())
    }

    /// Returns the total number of calls.
    pub fn total_calls(&self) -> f64 {
        self.0.values().sum()
    }

    /// Returns the number of `fsync` and `fdatasync` calls.
    pub fn flush_count(&self) -> f64 {
        let of = |number: libc::c_long| self.0.get(&(number as usize)).copied().unwrap_or_default();
        of(libc::SYS_fsync) + of(libc::SYS_fdatasync)
    }
}

impl std::fmt::Display for SyscallCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (number, count) in self.0.iter().filter(|(_, count)| **count >= 0.01) {
            let known = SYSCALL_NAMES.iter().find(|(known, _)| *known as usize == *number);
            match known {
                Some((_, name)) => write!(f, "{name} {count:.2} ")?,
                None => write!(f, "number {number} {count:.2} ")?,
            }
        }
        Ok(())
    }
}

/// Counts a process's system calls from the time it is attached until the process exits.
pub struct Tracer(Arc<[AtomicU64]>);

impl Tracer {
    /// Starts counting the system calls of a process and all its threads.
    ///
    /// # Errors
    /// Fails if the kernel does not allow tracing.
    pub fn attach(pid: u32) -> Result<Tracer, String> {
        let counts: Arc<[AtomicU64]> = (0..SYSCALL_NUMBER_LIMIT).map(|_| AtomicU64::new(0)).collect();
        let (tell, told) = mpsc::channel();
        let counted = counts.clone();
        // The kernel identifies a tracer by its thread, so the thread that attaches must also be the one that waits.
        std::thread::spawn(move || {
            let attached = attach_all(pid);
            let go_on = attached.is_ok();
            if tell.send(attached).is_ok() && go_on {
                trace_until_exit(&counted);
            }
        });
        told.recv().map_err(|_| "the tracing thread died".to_string())??;
        Ok(Tracer(counts))
    }

    /// Returns the counts so far.
    pub fn syscall_counts(&self) -> SyscallCounts {
        let read = |(number, count): (usize, &AtomicU64)| (number, count.load(Ordering::SeqCst) as f64);
        SyscallCounts(self.0.iter().enumerate().map(read).filter(|(_, count)| *count > 0.0).collect())
    }
}

/// Attaches to every existing thread. Threads started later by a traced thread are traced automatically.
fn attach_all(pid: u32) -> Result<(), String> {
    let options = Options::PTRACE_O_TRACECLONE | Options::PTRACE_O_TRACESYSGOOD;
    let mut attached = Vec::new();
    loop {
        let threads = thread_ids(pid).map_err(|error| format!("/proc/{pid}/task: {error}"))?;
        let new: Vec<Pid> = threads.into_iter().filter(|thread| !attached.contains(thread)).collect();
        if new.is_empty() {
            return Ok(());
        }
        for thread in new {
            match ptrace::seize(thread, options) {
                // The thread has exited, or is already attached because a traced thread started it.
                Err(Errno::ESRCH) => continue,
                Err(Errno::EPERM) if !attached.is_empty() => {}
                Err(error) => return Err(format!("ptrace is not allowed: {error}")),
                // Stop the thread, so that it can be resumed with system call tracing.
                Ok(()) => drop(ptrace::interrupt(thread)),
            }
            attached.push(thread);
        }
    }
}

fn thread_ids(pid: u32) -> std::io::Result<Vec<Pid>> {
    let mut threads = Vec::new();
    for entry in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        threads.extend(entry?.file_name().to_str().and_then(|name| name.parse().ok()).map(Pid::from_raw));
    }
    Ok(threads)
}

/// Counts the system calls of all traced threads until they have exited.
fn trace_until_exit(counts: &[AtomicU64]) {
    // Wait only for this thread's tracees. The test has other child processes, which other threads wait for.
    let flags = WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD;
    loop {
        let (pid, signal) = match waitpid(None, Some(flags)) {
            Ok(WaitStatus::PtraceSyscall(pid)) => {
                if let Some(number) = entered_syscall(pid) {
                    counts[number.min(SYSCALL_NUMBER_LIMIT - 1)].fetch_add(1, Ordering::SeqCst);
                }
                (pid, None)
            }
            Ok(WaitStatus::PtraceEvent(pid, ..)) => (pid, None),
            Ok(WaitStatus::Stopped(pid, signal)) => (pid, Some(signal)),
            Ok(_) => continue,
            Err(Errno::EINTR) => continue,
            // No traced threads remain.
            Err(_) => return,
        };
        // If the thread was killed in the meantime, the `waitpid` above reaps it.
        let _gone = ptrace::syscall(pid, signal);
    }
}

/// Returns the system call number if the thread is stopped at system call entry, or `None` at exit.
fn entered_syscall(pid: Pid) -> Option<usize> {
    let info = ptrace::syscall_info(pid).ok()?;
    if info.op != libc::PTRACE_SYSCALL_INFO_ENTRY {
        return None;
    }
    let registers = ptrace::getregs(pid).ok()?;
    #[cfg(target_arch = "x86_64")]
    let number = registers.orig_rax;
    #[cfg(target_arch = "aarch64")]
    let number = registers.regs[8];
    usize::try_from(number).ok()
}

//! The clock thread that drives the shards, in an embedded cluster and in a node process.

use std::cell::LazyCell;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use redoubt_node::ShardHandle;
use rustix::time::{ClockId, clock_gettime};

/// Starts a thread that ticks the shards at the deadlines they request, until the returned sender is dropped.
pub(crate) fn start_clock(
    shards: Vec<ShardHandle>,
    statistics: Vec<PathBuf>,
) -> io::Result<mpsc::Sender<()>> {
    let (keep, ended) = mpsc::channel::<()>();
    thread::Builder::new().name("redoubt-clock".into()).spawn(move || {
        let start = Instant::now();
        loop {
            let (now, company) = (start.elapsed(), LazyCell::new(|| cpu_time_of_other_threads(&statistics)));
            let Some(next) = shards.iter().map(|shard| shard.tick(now, || *company)).min() else { return };
            if ended.recv_timeout(next.saturating_sub(start.elapsed()))
                != Err(mpsc::RecvTimeoutError::Timeout)
            {
                return;
            }
        }
    })?;
    Ok(keep)
}

/// Returns the path of the calling thread's `schedstat` file, which has its CPU time.
pub(crate) fn thread_schedstat_path() -> PathBuf {
    // This file exists only on Linux. Elsewhere the path is empty, and reading it yields nothing.
    fs::read_link("/proc/thread-self")
        .map(|own| Path::new("/proc").join(own).join("schedstat"))
        .unwrap_or_default()
}

/// Returns the CPU time of this process, minus that of the threads whose `schedstat` files are given.
///
/// If the kernel has no per-thread statistics, nothing is subtracted. A shard that builds page images then mistakes its
/// own work for competing load, and pauses occasionally.
fn cpu_time_of_other_threads(statistics: &[PathBuf]) -> Duration {
    let taken_ns = |thread: &PathBuf| fs::read_to_string(thread).ok()?.split(' ').next()?.parse::<u64>().ok();
    let own_ns = statistics.iter().filter_map(taken_ns).sum();
    processor_time(ClockId::ProcessCPUTime).saturating_sub(Duration::from_nanos(own_ns))
}

/// Reads a CPU-time clock.
fn processor_time(clock: ClockId) -> Duration {
    // CPU-time clocks start at zero, so the conversion cannot fail.
    clock_gettime(clock).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Busy-loops until this thread has used `time` more CPU time.
    fn burn_cpu(time: Duration) {
        let until = processor_time(ClockId::ThreadCPUTime) + time;
        while processor_time(ClockId::ThreadCPUTime) < until {}
    }

    #[test]
    fn other_cpu_time_excludes_the_shards_own_thread() {
        let (much, most) = (Duration::from_millis(300), Duration::from_millis(250));
        let before = cpu_time_of_other_threads(&[thread_schedstat_path()]);
        thread::spawn(move || burn_cpu(much)).join().expect("it only computes");
        assert!(
            cpu_time_of_other_threads(&[thread_schedstat_path()]) - before >= most,
            "another thread's time counts"
        );
        burn_cpu(much);
        // Any other work in this process counts in both terms of the difference.
        let counted = cpu_time_of_other_threads(&[thread_schedstat_path()]);
        assert!(processor_time(ClockId::ProcessCPUTime) - counted >= most, "its own does not");
    }
}

//! The clock of shards, in an embedded cluster and in a node process.

use std::cell::LazyCell;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use redoubt_node::ShardHandle;
use rustix::time::{ClockId, clock_gettime};

/// Starts a thread that ticks the shards when they ask for it, until the sender is dropped.
pub(crate) fn start_clock(
    shards: Vec<ShardHandle>,
    statistics: Vec<PathBuf>,
) -> io::Result<mpsc::Sender<()>> {
    let (keep, ended) = mpsc::channel::<()>();
    thread::Builder::new().name("redoubt-clock".into()).spawn(move || {
        let start = Instant::now();
        loop {
            let (now, company) = (start.elapsed(), LazyCell::new(|| company_time(&statistics)));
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

/// Where the kernel tells how long the calling thread has run.
pub(crate) fn own_statistics() -> PathBuf {
    // Elsewhere than under Linux there is no such file, and nothing is found in it.
    fs::read_link("/proc/thread-self")
        .map(|own| Path::new("/proc").join(own).join("schedstat"))
        .unwrap_or_default()
}

/// The processor time that all threads of this process have taken, but for those that these statistics are of.
///
/// Where the kernel does not account for threads those count as well: a shard that makes images then takes itself
/// for company, and pauses now and then.
fn company_time(statistics: &[PathBuf]) -> Duration {
    let taken_ns = |thread: &PathBuf| fs::read_to_string(thread).ok()?.split(' ').next()?.parse::<u64>().ok();
    let own_ns = statistics.iter().filter_map(taken_ns).sum();
    processor_time(ClockId::ProcessCPUTime).saturating_sub(Duration::from_nanos(own_ns))
}

/// What a clock of processor time shows.
fn processor_time(clock: ClockId) -> Duration {
    // Such clocks begin at zero, so that there is always an answer.
    clock_gettime(clock).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computes until this thread has taken so much more processor time.
    fn work(time: Duration) {
        let until = processor_time(ClockId::ThreadCPUTime) + time;
        while processor_time(ClockId::ThreadCPUTime) < until {}
    }

    #[test]
    fn a_shard_is_not_its_own_company() {
        let (much, most) = (Duration::from_millis(300), Duration::from_millis(250));
        let before = company_time(&[own_statistics()]);
        thread::spawn(move || work(much)).join().expect("it only computes");
        assert!(company_time(&[own_statistics()]) - before >= most, "another thread's time counts");
        work(much);
        // Whatever else this process does counts on both sides.
        let counted = company_time(&[own_statistics()]);
        assert!(processor_time(ClockId::ProcessCPUTime) - counted >= most, "its own does not");
    }
}

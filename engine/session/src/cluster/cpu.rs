//! Measures the CPU usage of this process.

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);

struct Sample {
    at: Instant,
    used: Duration,
    percent: f32,
}

/// Returns the percentage of the available cores that the process used between the last two samples, or 0 before the
/// second sample. Takes a new sample if the last one is at least a second old.
pub fn cpu_percent() -> f32 {
    static CORES: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    static LAST: LazyLock<Mutex<Sample>> = LazyLock::new(|| Mutex::new(Sample::now()));
    let mut last = LAST.lock();
    if last.at.elapsed() >= SHORTEST_INTERVAL {
        let next = Sample::now();
        let busy_cores = next.used.saturating_sub(last.used).div_duration_f32(next.at - last.at);
        *last = Sample { percent: (100.0 * busy_cores / *CORES as f32).min(100.0), ..next };
    }
    last.percent
}

impl Sample {
    fn now() -> Sample {
        let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        Sample { at: Instant::now(), used, percent: 0.0 }
    }
}

//! Measures the CPU usage of this process.

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const MIN_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

struct CpuSample {
    sampled_at: Instant,
    cpu_time: Duration,
    percent: f32,
}

/// Returns the percentage of the available cores that the process used between the last two samples, or 0 before the
/// second sample. Takes a new sample if the last one is at least a second old.
pub fn cpu_percent() -> f32 {
    static CORE_COUNT: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    static LAST_SAMPLE: LazyLock<Mutex<CpuSample>> = LazyLock::new(|| Mutex::new(CpuSample::now()));
    let mut last = LAST_SAMPLE.lock();
    if last.sampled_at.elapsed() >= MIN_SAMPLE_INTERVAL {
        let next = CpuSample::now();
        let busy_cores =
            next.cpu_time.saturating_sub(last.cpu_time).div_duration_f32(next.sampled_at - last.sampled_at);
        *last = CpuSample { percent: (100.0 * busy_cores / *CORE_COUNT as f32).min(100.0), ..next };
    }
    last.percent
}

impl CpuSample {
    fn now() -> CpuSample {
        let cpu_time = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        CpuSample { sampled_at: Instant::now(), cpu_time, percent: 0.0 }
    }
}

//! Measures the latency and CPU time of a log write and flush with each I/O backend.
//!
//! `cargo run --release -p redoubt-io --example flush_latency -- [directory] [bytes] [rounds]`
//!
//! The backends run alternately, so that background load affects them equally.

use std::path::PathBuf;
use std::time::Instant;

use redoubt_io::portable::PortableOptions;
use redoubt_io::{DiskStorage, IoBackend, IoBuf, IoMethod, LogDevice, Storage};
use rustix::time::{ClockId, clock_gettime};

const LOG_BYTES: u64 = 16 << 20;
/// The number of writes with one backend before switching to the next.
const WRITES_PER_ROUND: u64 = 200;

fn main() {
    let mut arguments = std::env::args().skip(1);
    let root = arguments.next().map_or_else(|| std::env::temp_dir().join("redoubt-flush"), PathBuf::from);
    let mut number = |default| arguments.next().map_or(default, |text| text.parse().expect("a number"));
    let (bytes, rounds) = (number(24 << 10), number(10));
    let best = IoMethod::Auto.choose().expect("there is always one");
    println!("best device: {best}; {bytes} bytes and a flush each");
    let methods = [IoMethod::IoUring, IoMethod::Glommio, IoMethod::Portable];
    let devices: Vec<IoBackend> =
        methods.iter().filter_map(|method| Some(method.choose().ok()?.backend)).collect();
    let mut taken_us = vec![Vec::new(); devices.len()];
    let mut busy_us = vec![0; devices.len()];
    for _ in 0..rounds {
        for (at, device) in devices.iter().enumerate() {
            let storage = DiskStorage::open(&root, *device, PortableOptions::default()).expect("opened");
            let before_us = cpu_time_us();
            let used = storage.clone();
            let turn = async move {
                let log = used.open_log("log", LOG_BYTES).await.expect("opened");
                let mut taken_us = Vec::new();
                for step in 0..WRITES_PER_ROUND {
                    let offset = step * bytes % (LOG_BYTES - bytes) / 4096 * 4096;
                    let begun = Instant::now();
                    let buffer = IoBuf::zeroed(bytes as usize);
                    log.write_at_and_flush(offset, buffer).await.expect("written and flushed");
                    taken_us.push(begun.elapsed().as_micros() as u64);
                }
                taken_us
            };
            // SAFETY: the future shares nothing with a thread-local.
            #[expect(unsafe_code, reason = "the future may change threads")]
            let taken = unsafe { storage.drive(turn) };
            taken_us[at].extend(taken.expect("an executor"));
            busy_us[at] += cpu_time_us() - before_us;
        }
    }
    println!("device     p50_us  p90_us  p99_us  cpu_us");
    for (at, device) in devices.iter().enumerate() {
        let times = &mut taken_us[at];
        times.sort_unstable();
        let quantile = |percent: usize| times[(times.len() - 1) * percent / 100];
        let name = format!("{device:?}");
        let cpu_us = busy_us[at] / times.len() as u64;
        println!("{name:<9} {:>7} {:>7} {:>7} {cpu_us:>7}", quantile(50), quantile(90), quantile(99));
    }
    std::fs::remove_dir_all(&root).expect("removed");
}

/// Returns the CPU time used by all threads of this process.
fn cpu_time_us() -> u64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

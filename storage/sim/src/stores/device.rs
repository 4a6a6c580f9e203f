//! A simulated page file whose machine can be killed before any modifying operation.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::Poll;

use redoubt_crash_sim::{CrashSimPages, CrashSimStorage};
use redoubt_io::{IoBuf, PageDevice};

#[derive(Default)]
pub struct Machine {
    pub storage: CrashSimStorage,
    /// The number of modifying I/O operations left before the simulated machine is killed, and the random seed for that
    /// crash.
    pub kill_countdown_and_seed: Cell<Option<(usize, u64)>>,
    pub is_killed: Cell<bool>,
    /// While this is set, reads block.
    pub are_reads_blocked: Cell<bool>,
}

pub struct Device(pub Rc<Machine>, pub CrashSimPages);

impl Device {
    fn count_down_to_kill(&self) -> &CrashSimPages {
        match self.0.kill_countdown_and_seed.take() {
            Some((0, seed)) => {
                self.0.storage.kill(seed);
                self.0.is_killed.set(true);
            }
            later => self.0.kill_countdown_and_seed.set(later.map(|(left, seed)| (left - 1, seed))),
        }
        &self.1
    }
}

impl PageDevice for Device {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        self.count_down_to_kill().write_at(offset, bytes).await
    }

    async fn flush(&self) -> io::Result<()> {
        self.count_down_to_kill().flush().await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        poll_fn(|_| if self.0.are_reads_blocked.get() { Poll::Pending } else { Poll::Ready(()) }).await;
        self.1.read_at(offset, len).await
    }

    async fn grow(&self, len_bytes: u64) -> io::Result<()> {
        self.count_down_to_kill().grow(len_bytes).await
    }

    async fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        self.count_down_to_kill().punch_hole(offset, len).await
    }

    async fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.count_down_to_kill().fill_hole(offset, len).await
    }

    fn len_bytes(&self) -> u64 {
        self.1.len_bytes()
    }
}

//! Simulates availability zones in an isolated network namespace, in which all packets between hosts go through a relay
//! that delays them.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::VecDeque;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::Ipv4Addr;
use std::num::NonZero;
use std::os::fd::AsFd;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tappers::{Interface, Tun};

/// The writer's host number. Hosts 1 to 6 are the storage nodes, two per zone. The writer is in the same zone as the
/// first two.
const WRITER_HOST: u8 = 7;
/// The one-way delay within a zone, and between zones.
const ONE_WAY_DELAYS: [Duration; 2] = [Duration::from_micros(100), Duration::from_micros(500)];
const MTU: usize = 1500;

/// Returns the IP address of a host.
pub fn host_address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(198, 51, 100, number)
}

fn zone_of_host(number: u8) -> u8 {
    number.wrapping_sub(1) / 2 % 3
}

/// The relay's packet loss setting and its traffic counters.
#[derive(Default)]
pub struct Network {
    /// The percentage of packets to drop.
    pub loss_percent: AtomicU64,
    bytes_sent: [AtomicU64; 2],
}

impl Network {
    /// Runs `work`, and every process that it starts, in the namespace. Needs root.
    pub fn run_in_namespace<T: Send>(
        work: impl FnOnce(&Network) -> Result<T, String> + Send,
    ) -> Result<T, String> {
        let network = Network::default();
        let inside = || {
            let tun = enter_namespace().map_err(|error| format!("no network namespace: {error}"))?;
            std::thread::scope(|scope| {
                let worker = scope.spawn(|| work(&network));
                network.relay(&tun, || worker.is_finished()).map_err(|error| format!("relay: {error}"))?;
                worker.join().expect("no panic")
            })
        };
        std::thread::scope(|scope| scope.spawn(inside).join().expect("no panic"))
    }

    /// Returns the bytes sent within zones and between zones.
    pub fn bytes_sent(&self) -> [u64; 2] {
        self.bytes_sent.each_ref().map(|bytes| bytes.load(Ordering::Relaxed))
    }

    fn relay(&self, tun: &Tun, is_done: impl Fn() -> bool) -> io::Result<()> {
        rustix::thread::set_current_timer_slack(NonZero::new(1))?;
        // Raise the relay's priority, because a real network does not wait for a CPU.
        rustix::process::nice(-20)?;
        let (mut queues, dice) = (<[VecDeque<(Instant, Vec<u8>)>; 2]>::default(), RandomState::new());
        let mut packet = [0; MTU];
        while !is_done() {
            while let Ok(length) = tun.recv(&mut packet) {
                // These are the last bytes of the source and destination addresses in the IPv4 header.
                let path = usize::from(zone_of_host(packet[15]) != zone_of_host(packet[19]));
                let position = self.bytes_sent[path].fetch_add(length as u64, Ordering::Relaxed);
                if dice.hash_one(position) % 100 >= self.loss_percent.load(Ordering::Relaxed) {
                    queues[path]
                        .push_back((Instant::now() + ONE_WAY_DELAYS[path], packet[..length].to_vec()));
                }
            }
            for queue in &mut queues {
                while let Some((_, packet)) = queue.front().filter(|(due, _)| *due <= Instant::now()) {
                    tun.send(packet)?;
                    queue.pop_front();
                }
            }
            let due = queues.iter().filter_map(|queue| Some(queue.front()?.0)).min();
            let wait = due.map_or(Duration::from_millis(100), |due| due - Instant::now());
            let wait = Timespec { tv_sec: 0, tv_nsec: wait.subsec_nanos().into() };
            rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(tun, PollFlags::IN)], Some(&wait)))?;
        }
        Ok(())
    }
}

/// Creates and enters the network namespace. All simulated hosts' addresses are local to it, and a routing rule that
/// precedes the local routes sends their traffic through the relay.
fn enter_namespace() -> io::Result<Tun> {
    let name = format!("redoubt-zones-{}", std::process::id());
    run_ip_command(&format!("netns add {name}"))?;
    let namespace = File::open(format!("/run/netns/{name}"));
    // Once it has no name, the namespace is removed when its last process exits.
    run_ip_command(&format!("netns delete {name}"))?;
    rustix::thread::move_into_link_name_space(namespace?.as_fd(), None)?;
    let mut tun = Tun::new_named(Interface::new("zones")?)?;
    tun.set_nonblocking(true)?;
    for (setting, value) in [("all/rp_filter", "0"), ("zones/rp_filter", "0"), ("zones/accept_local", "1")] {
        std::fs::write(format!("/proc/sys/net/ipv4/conf/{setting}"), value)?;
    }
    run_ip_command("link set lo up")?;
    run_ip_command(&format!("link set zones up mtu {MTU} txqueuelen 20000"))?;
    for number in 1..=WRITER_HOST {
        run_ip_command(&format!("address add {} dev lo", host_address(number)))?;
    }
    run_ip_command(&format!(
        "route add {}/24 dev zones src {} table 1",
        host_address(0),
        host_address(WRITER_HOST)
    ))?;
    for rule in ["add priority 50 iif lo table 1", "add priority 100 table local", "delete priority 0"] {
        run_ip_command(&format!("rule {rule}"))?;
    }
    Ok(tun)
}

fn run_ip_command(words: &str) -> io::Result<()> {
    let output = Command::new("ip").args(words.split(' ')).output()?;
    let failure = || io::Error::other(format!("ip {words}: {}", String::from_utf8_lossy(&output.stderr)));
    output.status.success().then_some(()).ok_or_else(failure)
}

//! Allocates ports for the servers of tests that run concurrently in several processes.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The first port of the range that tests allocate from, which lies below the kernel's ephemeral ports. The console of
/// `make run` uses a port 3,000 higher than its server, which is outside the range.
const FIRST_PORT: u32 = 10_000;
const PORT_COUNT: u32 = 3_000;

/// Returns an unused port. No other test gets it while this process lives, even while the server on it restarts.
pub fn unused_port() -> u16 {
    unused_port_range(1)
}

/// Returns a port for `redoubt.metrics_address` of a cluster of processes, whose instances and nodes use the ports above.
pub fn unused_metrics_port() -> u16 {
    unused_port_range(16 + 6)
}

/// Reserves `count` consecutive unused ports and returns the first.
pub fn unused_port_range(count: u16) -> u16 {
    let choices = PORT_COUNT + 1 - u32::from(count);
    let start = std::process::id() % choices;
    let mut ports = (0..choices).map(|step| (FIRST_PORT + (start + step) % choices) as u16);
    let reserve_all = |first: u16| (first..first + count).map(reserve_port).collect::<Result<Vec<_>, _>>();
    ports.find(|first| reserve_all(*first).map(std::mem::forget).is_ok()).expect("free ports")
}

/// Reserves a port by binding an abstract socket, which the kernel removes when the process ends.
fn reserve_port(port: u16) -> std::io::Result<UnixDatagram> {
    let reservation =
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("redoubt-port-{port}"))?)?;
    TcpListener::bind(("127.0.0.1", port))?;
    Ok(reservation)
}

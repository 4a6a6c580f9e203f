//! Ports for the servers of tests that run side by side, in several processes.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Below the ports that the kernel gives to clients. `make run` has its console 3,000 higher, outside the range.
const FIRST: u32 = 10_000;
const COUNT: u32 = 3_000;

/// A port that nobody listens on. No other test gets it while this process lives, not even while its server restarts.
pub fn unused_port() -> u16 {
    let start = std::process::id() % COUNT;
    let mut ports = (0..COUNT).map(|step| (FIRST + (start + step) % COUNT) as u16);
    ports.find(|port| reserve(*port).is_ok()).expect("a free port")
}

/// The reservation is an abstract socket, which the kernel removes when the process ends.
fn reserve(port: u16) -> std::io::Result<()> {
    let reservation =
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("redoubt-port-{port}"))?)?;
    TcpListener::bind(("127.0.0.1", port))?;
    std::mem::forget(reservation);
    Ok(())
}

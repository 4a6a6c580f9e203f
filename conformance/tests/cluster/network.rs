//! Simulates three machines with network namespaces, over IPv6. A fourth namespace has the clients and the bridge.

use std::fs::File;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::process::Command;

pub const MACHINES: [usize; 3] = [1, 2, 3];

pub const CLIENTS: usize = 9;

pub fn host(machine: usize) -> String {
    format!("fd77::{machine}")
}

pub fn address(machine: usize, port: u16) -> SocketAddr {
    SocketAddr::new(host(machine).parse().expect("an address"), port)
}

pub fn namespace(machine: usize) -> String {
    format!("redoubt-{}-{machine}", std::process::id())
}

/// Runs a command, and returns its output or its error message.
pub fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

pub fn ip(words: &str) -> Result<String, String> {
    output(Command::new("ip").args(words.split(' ')))
}

/// Creates the namespaces, and moves the calling thread into the clients' namespace.
pub fn make() -> Result<(), String> {
    let hub = namespace(CLIENTS);
    ip(&format!("netns add {hub}"))?;
    ip(&format!("-n {hub} link add eth0 address 02:00:00:00:00:0{CLIENTS} type bridge mcast_snooping 0"))?;
    for machine in MACHINES {
        let name = namespace(machine);
        ip(&format!("netns add {name}"))?;
        ip(&format!(
            "-n {hub} link add to{machine} master eth0 up type veth peer eth0 address 02:00:00:00:00:0{machine} netns {name}"
        ))?;
    }
    for machine in MACHINES.into_iter().chain([CLIENTS]) {
        for step in
            ["link set lo up", "link set eth0 up", &format!("addr add {}/64 dev eth0 nodad", host(machine))]
        {
            ip(&format!("-n {} {step}", namespace(machine)))?;
        }
    }
    let hub = File::open(format!("/run/netns/{hub}")).map_err(|error| error.to_string())?;
    rustix::thread::move_into_link_name_space(hub.as_fd(), None).map_err(|error| error.to_string())
}

/// Partitions a machine from the others, or reconnects it. Packets between them are dropped meanwhile, but clients can
/// still reach it.
pub fn set_cut_off(machine: usize, is_cut_off: bool) {
    let others = MACHINES.into_iter().filter(|other| *other != machine);
    for (from, to) in others.flat_map(|other| [(machine, other), (other, machine)]) {
        let (name, wrong) = (namespace(from), u8::from(is_cut_off));
        ip(&format!("-n {name} neigh replace {} lladdr 02:00:00:00:0{wrong}:0{to} dev eth0", host(to)))
            .expect("set");
    }
}

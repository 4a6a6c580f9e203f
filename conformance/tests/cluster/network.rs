//! Simulates three machines with network namespaces, over IPv6. A fourth namespace has the clients and the bridge.

use std::fs::File;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::process::Command;

pub const MACHINES: [usize; 3] = [1, 2, 3];

pub const CLIENT_MACHINE: usize = 9;

pub fn host_address(machine: usize) -> String {
    format!("fd77::{machine}")
}

pub fn machine_address(machine: usize, port: u16) -> SocketAddr {
    SocketAddr::new(host_address(machine).parse().expect("an address"), port)
}

pub fn namespace_name(machine: usize) -> String {
    format!("redoubt-{}-{machine}", std::process::id())
}

/// Runs a command, and returns its output or its error message.
pub fn command_output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

pub fn run_ip_command(words: &str) -> Result<String, String> {
    command_output(Command::new("ip").args(words.split(' ')))
}

/// Creates the namespaces, and moves the calling thread into the clients' namespace.
pub fn create_namespaces() -> Result<(), String> {
    let hub = namespace_name(CLIENT_MACHINE);
    run_ip_command(&format!("netns add {hub}"))?;
    run_ip_command(&format!(
        "-n {hub} link add eth0 address 02:00:00:00:00:0{CLIENT_MACHINE} type bridge mcast_snooping 0"
    ))?;
    for machine in MACHINES {
        let name = namespace_name(machine);
        run_ip_command(&format!("netns add {name}"))?;
        run_ip_command(&format!(
            "-n {hub} link add to{machine} master eth0 up type veth peer eth0 address 02:00:00:00:00:0{machine} netns {name}"
        ))?;
    }
    for machine in MACHINES.into_iter().chain([CLIENT_MACHINE]) {
        for step in [
            "link set lo up",
            "link set eth0 up",
            &format!("addr add {}/64 dev eth0 nodad", host_address(machine)),
        ] {
            run_ip_command(&format!("-n {} {step}", namespace_name(machine)))?;
        }
    }
    let hub = File::open(format!("/run/netns/{hub}")).map_err(|error| error.to_string())?;
    rustix::thread::move_into_link_name_space(hub.as_fd(), None).map_err(|error| error.to_string())
}

/// Partitions a machine from the others, or reconnects it. Packets between them are dropped meanwhile, but clients can
/// still reach it.
pub fn set_partitioned(machine: usize, is_cut_off: bool) {
    let others = MACHINES.into_iter().filter(|other| *other != machine);
    for (from, to) in others.flat_map(|other| [(machine, other), (other, machine)]) {
        let (name, wrong) = (namespace_name(from), u8::from(is_cut_off));
        run_ip_command(&format!(
            "-n {name} neigh replace {} lladdr 02:00:00:00:0{wrong}:0{to} dev eth0",
            host_address(to)
        ))
        .expect("set");
    }
}

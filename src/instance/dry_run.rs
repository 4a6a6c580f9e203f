//! Checks that a running server could restart. Its running proves little: it read its files and keys long ago, and
//! keeps its current settings when a reload fails. So the check runs a new process from the installed binary, with the
//! same command line and environment, which does everything that a start does before touching the volume.

use crate::datadir::directory::{DirectoryState, ProcessMode};
use crate::datadir::options::ServerOptions;
use crate::datadir::topology::Topology;
use crate::datadir::{encryption, settings};
use crate::error::{Context, Result};
use crate::instance::{server, web};
use crate::program;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_version::PostgresVersion;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

/// The ports that this process was started with. A dry run of the next start will find them in use, which is not an
/// error.
static OWN_LISTENING_PORTS: OnceLock<Vec<u16>> = OnceLock::new();

pub(crate) fn record_ports_in_use(settings: &Settings) {
    OWN_LISTENING_PORTS
        .get_or_init(|| listen_socket_addresses(settings).iter().flatten().map(SocketAddr::port).collect());
}

/// Checks whether this process could start again, by doing a dry run of its startup in a child process.
pub(crate) fn run() -> Result<()> {
    let ports =
        OWN_LISTENING_PORTS.get().into_iter().flatten().chain(&[0]).map(|port| format!("--rehearse={port}"));
    let output = Command::new(program::binary_path()?).args(std::env::args_os().skip(1)).args(ports).output();
    let output = output.context("it could not start again")?;
    if output.status.success() {
        return Ok(());
    }
    let (said, status) = (String::from_utf8_lossy(&output.stderr), output.status.to_string());
    let reason = said.lines().find_map(|line| line.strip_prefix("redoubt: ")).unwrap_or(&status);
    Err(format!("it could not start again: {reason}").into())
}

/// Performs the dry run's checks, in the child process.
pub(crate) fn run_checks(start: &ServerOptions, own_ports: &[u16]) -> Result<()> {
    let (settings, _) =
        settings::load(&ServerOptions { segment_pages: None, ..start.clone() }, &DirectoryState::HasCluster)?;
    settings::shard_options(&settings)?;
    settings::choose_io_method(&settings)?;
    if !matches!(
        Topology::detect(&start.directory)?,
        Topology::Processes | Topology::Standby(ProcessMode::Processes, _)
    ) {
        settings::check_autoscaling_disabled(&settings)?;
    }
    for socket in listen_socket_addresses(&settings)? {
        let port = if own_ports.contains(&socket.port()) { 0 } else { socket.port() };
        TcpListener::bind((socket.ip(), port)).context(format!("could not bind {socket}"))?;
    }
    Ok(())
}

/// Performs the dry run's checks for a storage node.
pub(crate) fn check_node(dir: &Path, arguments: &[String]) -> Result<()> {
    let settings = settings::load_for_node(dir, arguments)?;
    settings::shard_options(&settings)?;
    settings::choose_io_method(&settings)?;
    encryption::cipher_of(dir).map(drop)
}

/// Checks that a directory's settings and access rules load under the given PostgreSQL version. Only commands that run
/// no sessions may call this. Certificates are not checked, because they are never archived and the command line of a
/// later start may name others.
pub(crate) fn check_files(dir: &Path, arguments: &[String], version: PostgresVersion) -> Result<()> {
    let start =
        ServerOptions { directory: dir.into(), settings: arguments.into(), ..ServerOptions::default() };
    let before = PostgresVersion::current();
    version.make_current();
    let loaded = settings::load_settings(&start, true)
        .and_then(|settings| settings::load_rules(dir, &settings, None, true));
    before.make_current();
    loaded.map(drop)
}

fn listen_socket_addresses(settings: &Settings) -> Result<Vec<SocketAddr>> {
    let (ports, mut sockets) = ([Parameter::Port, Parameter::DataApiPort], Vec::new());
    // For `*`, a start succeeds even without IPv6.
    for address in
        server::listen_addresses(settings)?.into_iter().filter(|at| at.is_ipv4() || !at.is_unspecified())
    {
        sockets.extend(ports.map(|port| SocketAddr::new(address, settings.int(port) as u16)));
    }
    for parameter in [Parameter::MetricsAddress, Parameter::ConsoleAddress] {
        let (name, text) = (parameter.definition().name, settings.text(parameter));
        if !text.is_empty() {
            sockets
                .push(text.parse().map_err(|_| format!("{name}: \"{text}\" is not an address with a port"))?);
        }
    }
    sockets.extend(web::writer_console_address(settings)?);
    Ok(sockets)
}

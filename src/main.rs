//! `redoubt`: the one binary.

mod archiving;
mod backtrack;
mod backup;
mod caches;
mod capacity;
mod cloning;
mod cluster;
mod config;
mod control;
mod credentials;
mod ctl;
mod directory;
mod draining;
mod encryption;
mod group_commit;
mod inspect;
mod joining;
mod members;
mod metrics;
mod node;
mod offline;
mod owner;
mod processes;
mod progress;
mod requests;
mod restore;
mod server;
mod settings;
mod signals;
mod standby;
mod upgrade;
mod web;
mod writer;

use clap::{Args, Parser, Subcommand};
use std::io::IsTerminal;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

/// Pages and answers are allocated by one thread and freed by another. The C library's allocator kept 400 MiB for what
/// takes 170 in this one.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("REDOUBT_COMMIT"), ")");

/// A PostgreSQL-compatible database whose log is the database.
#[derive(Parser)]
#[command(name = "redoubt", version = VERSION)]
#[command(
    after_help = "Encryption at rest: REDOUBT_KEY_FILE or REDOUBT_KEY_COMMAND in the environment gives the master keys."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Starts a cluster: an engine and six storage nodes over one directory, in this process or in one each.
    Start(Start),
    /// Runs one storage node of a cluster of processes.
    Node(NodeArguments),
    /// Runs the engine of a cluster of processes. A second one fences the first.
    Writer(WriterArguments),
    /// Adds a reader to a cluster that was started with --readers.
    Reader(cluster::ReaderArguments),
    /// A cluster on several machines.
    #[command(subcommand)]
    Cluster(joining::Arguments),
    /// Shows what a cluster is doing.
    Ctl(ctl::Arguments),
    /// Makes a new data directory from an archive, as of any moment in it.
    Restore(restore::Arguments),
    /// Takes a cluster back to a moment of its archive, in place, or forward again.
    Backtrack(backtrack::Arguments),
    /// Prints the versions of formats and protocols, for `ctl upgrade`.
    #[command(hide = true)]
    Formats,
}

/// Arguments of `redoubt start`.
#[derive(Args, Clone, Default)]
struct Start {
    /// The data directory; made and initialised if it is missing or empty.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// TCP port; overrides the setting `port`.
    #[arg(short, long)]
    port: Option<u16>,
    /// Address to listen on; may be given several times; overrides the setting `listen_addresses`.
    #[arg(long, value_name = "ADDR")]
    listen: Vec<IpAddr>,
    /// A setting, as in postgresql.conf; may be given several times.
    #[arg(short = 'c', value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Prints the value that a setting would have, as PostgreSQL's -C does, and starts nothing.
    #[arg(short = 'C', value_name = "NAME")]
    print: Option<String>,
    /// Pages of 8 KiB in a segment of the volume, which grows by six segments, a protection group, at a time; only for
    /// a directory that is new. 1310720 (10 GiB) by default.
    #[arg(long, value_name = "PAGES", value_parser = clap::value_parser!(u64).range(1024..))]
    segment_pages: Option<u64>,
    /// Runs engine and storage nodes as processes of their own, which this one owns.
    #[arg(long)]
    processes: bool,
    /// With --processes: runs so many readers, of which one takes over when the writer fails. They answer at the next port.
    #[arg(long, value_name = "N", default_value_t = 0, requires = "processes", conflicts_with_all = ["node", "writer"])]
    #[arg(value_parser = clap::value_parser!(u16).range(..i64::from(cluster::MAX_INSTANCES)))]
    readers: u16,
    /// With --readers or --join: a further port, which leads to these instances; may be given several times.
    #[arg(long, value_name = "NAME:PORT=INSTANCE,...")]
    endpoint: Vec<cluster::CustomEndpoint>,
    /// With --processes: starts this storage node again, in the foreground.
    #[arg(long, value_name = "N", requires = "processes", conflicts_with = "writer")]
    node: Option<u16>,
    /// With --processes: starts the writer again, in the foreground.
    #[arg(long, requires = "processes")]
    writer: bool,
    #[command(flatten)]
    joining: joining::Joining,
}

/// Arguments of `redoubt node`.
#[derive(Args, Default)]
struct NodeArguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// The node's number. One that joins is given the next.
    #[arg(long)]
    id: Option<u16>,
    #[command(flatten)]
    joining: joining::Joining,
    /// Its availability zone; must be the one the cluster knows.
    #[arg(long)]
    zone: Option<char>,
    /// Address and port to listen on; a free port of the loopback interface by default. Further shards take free ports. At
    /// any address but a loopback one the node takes the machine for its own: a shard is bound to each core.
    #[arg(long, value_name = "ADDR:PORT")]
    listen: Option<SocketAddr>,
    /// A setting, as in postgresql.conf; may be given several times.
    #[arg(short = 'c', value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Stops when standard input ends.
    #[arg(long, hide = true)]
    owned: bool,
}

/// Arguments of `redoubt writer`.
#[derive(Args)]
struct WriterArguments {
    #[command(flatten)]
    start: Start,
    /// Refuses to start while another writer is alive on this machine.
    #[arg(long)]
    exclusive: bool,
    /// Stops when standard input ends.
    #[arg(long, hide = true)]
    owned: bool,
}

fn start(start: &Start) -> Result<(), String> {
    match start.joining.enter(&start.directory, joining::Part::Instance)? {
        Some(machine) => processes::run_machine(start, &machine),
        None if start.readers == 0 && !start.endpoint.is_empty() => {
            Err("--endpoint needs --readers or --join".into())
        }
        None if standby::is_one(&start.directory) => standby::run(start).map_err(|error| error.to_string()),
        None if start.processes => processes::run(start),
        None => server::run(start),
    }
}

fn main() -> ExitCode {
    redoubt_extensions::register();
    let arguments = Arguments::parse();
    let is_terminal = std::io::stderr().is_terminal();
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(is_terminal).with_target(false).init();
    let done = match &arguments.command {
        Command::Start(start @ Start { print: Some(name), .. }) => settings::print(start, name),
        Command::Start(arguments) => owner::run(arguments, start),
        Command::Formats => ctl::print(&(upgrade::formats() + "\n")),
        Command::Node(arguments) => node::run(arguments),
        Command::Writer(arguments) => writer::run(arguments),
        Command::Reader(arguments) => cluster::run_instance(arguments),
        Command::Cluster(arguments) => joining::run(arguments).map_err(|error| error.to_string()),
        Command::Ctl(arguments) => ctl::run(arguments),
        Command::Restore(arguments) => restore::run(arguments),
        Command::Backtrack(arguments) => backtrack::run(arguments).map_err(|error| error.to_string()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("redoubt: {error}");
            ExitCode::FAILURE
        }
    }
}

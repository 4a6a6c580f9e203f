//! The commands that run members: `redoubt start`, `node`, `writer` and `reader`.

use super::cluster::JoinArguments;
use crate::cli::output;
use crate::datadir::options::{CustomEndpoint, ServerOptions, parse_instance};
use crate::datadir::{copies, process_discovery, settings};
use crate::error::Result;
use crate::instance::dry_run;
use crate::{cluster, launch};
use clap::Args;
use redoubt_protocol::{CopyCount, NodeId};
use redoubt_quic::MemberName;
use redoubt_version::PostgresVersion;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `redoubt start`.
#[derive(Args)]
pub(crate) struct StartArguments {
    /// The data directory; created and initialised if it is missing or empty.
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
    /// Prints the value that a setting would have, like PostgreSQL's -C, and starts nothing.
    #[arg(short = 'C', value_name = "NAME")]
    print: Option<String>,
    /// The number of 8 KiB pages in a segment of the volume, which grows by one protection group at a time. Only for a
    /// new directory. 1310720 (10 GiB) by default.
    #[arg(long, value_name = "PAGES", value_parser = clap::value_parser!(u64).range(1024..))]
    segment_pages: Option<u64>,
    /// Copies of a new volume, each on a storage node: 1, 3 or 6. Six by default.
    #[arg(long, value_name = "N", value_parser = copies::parse_copy_count)]
    copies: Option<CopyCount>,
    /// The major version of PostgreSQL for a new cluster: 15 or 18. 15 by default.
    #[arg(long, value_name = "MAJOR")]
    postgres_version: Option<PostgresVersion>,
    /// If the directory is new, writes `archive_mode = on` into its postgresql.conf. Not for a member that joins a
    /// cluster.
    #[arg(long)]
    init_archive: bool,
    /// Runs the engine and the storage nodes as separate processes, supervised by this one.
    #[arg(long)]
    processes: bool,
    /// With --processes: runs this many readers, one of which takes over if the writer fails. They are served at the
    /// next port. None by default.
    #[arg(long, value_name = "N", requires = "processes", conflicts_with_all = ["node", "writer"])]
    #[arg(value_parser = clap::value_parser!(u16).range(..i64::from(cluster::MAX_INSTANCES)))]
    readers: Option<u16>,
    /// With --readers or --join: an additional port that routes to these instances; may be given several times.
    #[arg(long, value_name = "NAME:PORT=INSTANCE,...")]
    endpoint: Vec<CustomEndpoint>,
    /// With --join: on shutdown, how long sessions on or through this machine get to end between transactions.
    #[arg(long, value_name = "N", env = "REDOUBT_DRAIN_SECONDS")]
    drain_seconds: Option<u64>,
    /// With --processes: restarts this storage node, in the foreground.
    #[arg(long, value_name = "N", requires = "processes", conflicts_with = "writer")]
    node: Option<u16>,
    /// With --processes: restarts the writer, in the foreground.
    #[arg(long, requires = "processes")]
    writer: bool,
    /// Checks that a start would succeed, and starts nothing. The value is a port that the running server still uses.
    #[arg(long, hide = true)]
    rehearse: Vec<u16>,
    #[command(flatten)]
    joining: JoinArguments,
}

/// Arguments of `redoubt node`.
#[derive(Args)]
pub(crate) struct NodeArguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// The node's number. A joining node is assigned the next unused one.
    #[arg(long)]
    id: Option<u16>,
    #[command(flatten)]
    joining: JoinArguments,
    /// The node's availability zone; must match the zone that the cluster has recorded.
    #[arg(long)]
    zone: Option<char>,
    /// Address and port to listen on; by default a free port on the loopback interface. Additional shards use free
    /// ports. With a non-loopback address the node assumes a dedicated machine, and pins one shard to each core.
    #[arg(long, value_name = "ADDR:PORT")]
    listen: Option<SocketAddr>,
    /// Checks that a start would succeed, and starts nothing.
    #[arg(long, hide = true)]
    rehearse: Vec<u16>,
    /// A setting, as in postgresql.conf; may be given several times.
    #[arg(short = 'c', value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Stops when standard input is closed.
    #[arg(long, hide = true)]
    owned: bool,
}

/// Arguments of `redoubt writer`.
#[derive(Args)]
#[command(mut_args = hide_non_writer_option)]
pub(crate) struct WriterArguments {
    #[command(flatten)]
    start: StartArguments,
    /// Fails if another writer is running on this machine.
    #[arg(long)]
    exclusive: bool,
    /// Stops when standard input is closed.
    #[arg(long, hide = true)]
    owned: bool,
}

/// Arguments of `redoubt reader`.
#[derive(clap::Args)]
pub(crate) struct ReaderArguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// The instance's number; the first unused one by default.
    #[arg(long, value_parser = parse_instance)]
    id: Option<u16>,
    /// A setting for this instance, overriding those given to `redoubt start`; may be given several times.
    #[arg(short = 'c', value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Stops when standard input is closed.
    #[arg(long, hide = true)]
    owned: bool,
}

impl StartArguments {
    fn to_server_options(&self) -> ServerOptions {
        ServerOptions {
            directory: self.directory.clone(),
            port: self.port,
            listen: self.listen.clone(),
            settings: self.settings.clone(),
            segment_pages: self.segment_pages,
            copies: self.copies,
            postgres_version: self.postgres_version,
            mode: super::mode_from_flag(self.processes),
            readers: self.readers.unwrap_or(0),
            has_readers_option: self.readers.is_some(),
            custom_endpoints: self.endpoint.clone(),
            enables_archiving_at_init: self.init_archive,
            requires_tcp_password_at_init: self.joining.init_tcp_password,
            drain_timeout: self.drain_seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs),
        }
    }
}

pub(super) fn run(arguments: StartArguments) -> Result<()> {
    let start = arguments.to_server_options();
    if !arguments.rehearse.is_empty() {
        return match arguments.node {
            Some(_) => dry_run::check_node(&start.directory, &start.settings),
            None => dry_run::run_checks(&start, &arguments.rehearse),
        };
    }
    if let Some(name) = &arguments.print {
        return output::print_line(settings::setting_value(&start, name)?);
    }
    let _announced = process_discovery::make_discoverable(&start.directory);
    let node = arguments.node.map(|id| MemberName::Node(NodeId::new(id)));
    launch::start(&start, &arguments.joining.into(), node.or(arguments.writer.then_some(MemberName::Writer)))
}

pub(super) fn run_node(arguments: NodeArguments) -> Result<()> {
    let NodeArguments { directory, id, joining, zone, listen, rehearse, settings, owned: is_supervised } =
        arguments;
    if !rehearse.is_empty() {
        return dry_run::check_node(&directory, &settings);
    }
    let (joining, _announced) = (joining.into(), process_discovery::make_discoverable(&directory));
    launch::node::run(&launch::node::Options {
        directory,
        id,
        joining,
        zone,
        listen,
        settings,
        is_supervised,
    })
}

pub(super) fn run_writer(WriterArguments { start, exclusive, owned }: WriterArguments) -> Result<()> {
    if !start.rehearse.is_empty() {
        return dry_run::run_checks(&start.to_server_options(), &start.rehearse);
    }
    launch::writer::run(&start.to_server_options(), exclusive, owned)
}

pub(super) fn run_reader(
    ReaderArguments { directory, id, settings, owned: is_supervised }: ReaderArguments,
) -> Result<()> {
    launch::run_instance(&cluster::InstanceOptions { directory, id, settings, is_supervised })
}

/// Hides the options that `redoubt writer` ignores. It accepts all options of `start`, so that scripts can pass the
/// same ones to both.
fn hide_non_writer_option(argument: clap::Arg) -> clap::Arg {
    match argument.get_id().as_str() {
        "processes" | "readers" | "endpoint" | "node" | "writer" | "print" | "init_archive" | "join"
        | "init_tcp_password" | "advertise" | "drain_seconds" => argument.hide(true),
        "directory" => argument.help("The cluster's directory"),
        _ => argument,
    }
}

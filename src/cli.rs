//! The command line: arguments and printing. It turns arguments into the typed options of the layers below.

mod backups;
mod check;
mod cluster;
mod config;
mod credentials;
mod ctl;
mod import;
mod inspect;
mod keys;
mod major_upgrade;
mod nodes;
mod output;
mod reference;
mod restore;
mod salvage;
mod start;
mod status;

use crate::admin::upgrade;
use crate::datadir::directory::Mode;
use crate::{program, progress};
use clap::{Args, CommandFactory, Parser, Subcommand};
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

/// A PostgreSQL-compatible database whose log is the database.
#[derive(Parser)]
#[command(name = "redoubt", version = program::version())]
#[command(
    after_help = "Encryption at rest: REDOUBT_KEY_FILE or REDOUBT_KEY_COMMAND in the environment gives the master keys."
)]
struct Arguments {
    /// Tells failures apart by the exit code, which is otherwise 1 for all.
    #[arg(long)]
    detailed_exit_codes: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Starts a cluster: an engine and six storage nodes over one directory, in this process or in one each.
    Start(start::StartArguments),
    /// Runs one storage node of a cluster of processes.
    Node(start::NodeArguments),
    /// Runs the engine of a cluster of processes. A second one fences the first.
    Writer(start::WriterArguments),
    /// Adds a reader to a cluster that was started with --readers.
    Reader(start::ReaderArguments),
    /// A cluster on several machines.
    #[command(subcommand)]
    Cluster(cluster::Arguments),
    /// Shows and changes a cluster: status, failover, nodes, backups, clones, keys, upgrades.
    #[command(subcommand)]
    Ctl(ctl::Command),
    /// Moves a database from a running PostgreSQL 13 to 18 into a running cluster.
    Import(import::Arguments),
    /// Makes a new data directory from an archive, as of any moment in it.
    Restore(restore::Arguments),
    /// Makes a new data directory from too few storage nodes, and says what may be missing.
    Salvage(salvage::Arguments),
    /// Takes a cluster back to a moment of its archive, in place, or forward again.
    Backtrack(restore::BacktrackArguments),
    /// Moves a cluster to a later major version of PostgreSQL, in place.
    UpgradePostgres(major_upgrade::Arguments),
    /// Prints the script that completes these commands in a shell.
    Completions { shell: clap_complete::Shell },
    /// Writes reference pages, for `make docs` and `make package`.
    #[command(subcommand, hide = true)]
    Generate(reference::Generated),
    /// Prints the versions of formats and protocols, for `ctl upgrade`.
    #[command(hide = true)]
    Formats {
        /// All that it can run beside.
        #[arg(long)]
        all: bool,
    },
}

#[derive(Args)]
pub(crate) struct Place {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
}

/// Does what the command line says. A failure is one line on standard error.
pub(crate) fn run() -> ExitCode {
    let matches = <Arguments as clap::CommandFactory>::command().get_matches();
    let arguments =
        <Arguments as clap::FromArgMatches>::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let is_terminal = std::io::stderr().is_terminal();
    // Its table says which nodes it has connected to.
    let is_quiet = matches!(arguments.command, Command::Ctl(ctl::Command::Node(_)));
    let level = if is_quiet { tracing::Level::WARN } else { tracing::Level::INFO };
    tracing_subscriber::fmt()
        .with_max_level(level)
        .with_writer(std::io::stderr)
        .with_ansi(is_terminal)
        .with_target(false)
        .init();
    progress::set_display(output::progress_bar);
    let user = administered(&matches).map_or(Ok(()), crate::datadir::user::become_owner_of);
    let done = user.and_then(|()| match arguments.command {
        Command::Start(arguments) => start::run(arguments),
        Command::Node(arguments) => start::node(arguments),
        Command::Writer(arguments) => start::writer(arguments),
        Command::Reader(arguments) => start::reader(arguments),
        Command::Cluster(arguments) => cluster::run(arguments),
        Command::Ctl(command) => ctl::run(command),
        Command::Import(arguments) => import::run(arguments),
        Command::Restore(arguments) => restore::run(arguments),
        Command::Salvage(arguments) => salvage::run(arguments),
        Command::Backtrack(arguments) => restore::backtrack(arguments),
        Command::UpgradePostgres(arguments) => major_upgrade::run(arguments),
        Command::Completions { shell } => {
            output::print(&reference::completions(shell, &Arguments::command()))
        }
        Command::Generate(what) => reference::generate(&what, Arguments::command()),
        Command::Formats { all } => output::line(upgrade::compatible_formats(all)),
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("redoubt: {error}");
            if arguments.detailed_exit_codes {
                ExitCode::from(error.class() as u8)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

/// The existing directory or archive that a command works on, unless it runs a member or makes a new directory.
fn administered(matches: &clap::ArgMatches) -> Option<&std::path::Path> {
    let (command, matches) = matches.subcommand()?;
    if !["ctl", "backtrack", "upgrade-postgres", "cluster"].contains(&command)
        || matches.subcommand_name() == Some("clone")
    {
        return None;
    }
    let mut levels = std::iter::successors(Some(matches), |level| Some(level.subcommand()?.1));
    let given = levels
        .find_map(|level| ["directory", "place"].iter().find_map(|id| level.try_get_raw(id).ok()??.next()));
    given.map(AsRef::as_ref)
}

/// What `--processes` asks for.
fn mode(processes: bool) -> Mode {
    if processes { Mode::Processes } else { Mode::Embedded }
}

//! The command line: argument parsing and output. Converts arguments into the typed options that the other modules
//! take.

mod backups;
mod branches;
mod check;
mod cluster;
mod config;
mod credentials;
mod ctl;
mod escaping;
mod hints;
mod import;
mod inspect;
mod keys;
mod log_files;
mod major_upgrade;
mod nodes;
mod output;
mod parsing;
mod reference;
mod repair;
mod restore;
mod salvage;
mod start;
mod status;
mod stop_reload;
mod switchover;

use crate::admin::upgrade;
use crate::datadir::directory::ProcessMode;
use crate::error::Result;
use crate::signals::{self, SighupBlockGuard};
use crate::{program, progress};
use clap::{Args, Parser, Subcommand};
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// A PostgreSQL-compatible database whose log is the database.
#[derive(Parser)]
#[command(name = "redoubt", version = program::version())]
#[command(
    after_help = "`snapshot`, `clone`, and `backup list` and its siblings are commands of `ctl` that also work without that word.\n\n\
        Encryption at rest: REDOUBT_KEY_FILE or REDOUBT_KEY_COMMAND in the environment gives the master keys."
)]
struct Arguments {
    /// Uses a distinct exit code for each kind of failure, instead of 1 for all.
    #[arg(long)]
    detailed_exit_codes: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Starts a cluster: an engine and six storage nodes in one directory, in this process or as separate processes.
    Start(start::StartArguments),
    /// Stops all processes of a directory. Members on other machines keep running.
    Stop(stop_reload::StopArguments),
    /// Restarts a running cluster's members one at a time, to apply changed settings. Clients stay connected.
    Restart(stop_reload::RestartArguments),
    /// Reports whether a cluster is healthy, what is wrong, and how to fix it.
    ///
    /// Like pg_ctl, it exits with 3 if nothing is running in the directory, and with 4 if the directory has no cluster.
    Status(status::Arguments),
    /// Makes a running cluster reload its configuration. Fails if the files do not load.
    Reload(stop_reload::ReloadArguments),
    /// Takes a base backup in a running cluster's archive, like `ctl backup create`.
    Backup(backups::CreateArguments),
    /// Creates, lists, resets and drops branches: writable copies of a cluster, reached at its own address.
    #[command(subcommand)]
    Branch(branches::Arguments),
    /// Runs a branch or a moment for the server that has started this process.
    #[command(hide = true, name = crate::datadir::process_discovery::BRANCH_COMMAND)]
    BranchProcess {
        /// The branch's folder. It is only for `ps` to show.
        folder: PathBuf,
    },
    /// Runs one storage node of a multi-process cluster.
    Node(start::NodeArguments),
    /// Runs the writer of a multi-process cluster. Starting a second writer fences the first.
    Writer(start::WriterArguments),
    /// Adds a reader to a cluster that was started with --readers.
    Reader(start::ReaderArguments),
    /// Creates and manages a multi-machine cluster.
    #[command(subcommand)]
    Cluster(cluster::Arguments),
    /// Shows and changes a cluster: status, failover, nodes, backups, clones, keys, upgrades.
    #[command(subcommand)]
    Ctl(ctl::Command),
    /// Migrates a database from a running PostgreSQL server (versions 13 to 18) into a running cluster.
    Import(import::Arguments),
    /// Creates a new data directory from an archive, as of any point in time in it.
    Restore(restore::Arguments),
    /// Creates a new data directory from storage nodes too few for a quorum, and reports what may be missing.
    Salvage(salvage::Arguments),
    /// Rewinds a cluster in place to a point in time in its archive, or undoes that.
    Backtrack(restore::BacktrackArguments),
    /// Upgrades a cluster in place to a later major version of PostgreSQL.
    UpgradePostgres(major_upgrade::Arguments),
    /// Prints a shell completion script.
    Completions { shell: clap_complete::Shell },
    /// Writes reference pages, for `make docs` and `make package`.
    #[command(subcommand, hide = true)]
    Generate(reference::GenerateCommand),
    /// Prints the versions of formats and protocols, for `ctl upgrade`.
    #[command(hide = true)]
    Formats {
        /// Prints all formats that this binary is compatible with.
        #[arg(long, required = true)]
        all: bool,
    },
}

#[derive(Args)]
pub(crate) struct DirectoryArgument {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
}

/// Runs the command given on the command line. A failure is reported as one line on standard error.
pub(crate) fn run(hangups: SighupBlockGuard) -> ExitCode {
    let matches = parsing::parse_command_line();
    let arguments =
        <Arguments as clap::FromArgMatches>::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let is_terminal = std::io::stderr().is_terminal();
    // The output of `ctl node` already shows which nodes it has connected to.
    let is_quiet = matches!(arguments.command, Command::Ctl(ctl::Command::Node(_)));
    let level = if is_quiet { tracing::Level::WARN } else { tracing::Level::INFO };
    tracing_subscriber::fmt()
        .fmt_fields(escaping::EscapingFieldFormatter)
        .with_max_level(level)
        .with_writer(std::io::stderr)
        .with_ansi(is_terminal)
        .with_target(false)
        // The subscriber would report a failed write with `eprintln!`, which panics if the terminal has closed or the
        // log's disk is full.
        .log_internal_errors(false)
        .finish()
        .with(log_files::LogFileLayer)
        .with(crate::instance::events::EventLayer)
        .init();
    program::apply_memory_ulimits();
    let is_member = matches!(
        arguments.command,
        Command::Start(_)
            | Command::Node(_)
            | Command::Writer(_)
            | Command::Reader(_)
            | Command::BranchProcess { .. }
    );
    signals::unblock_sighup(hangups, is_member);
    progress::set_progress_display(output::progress_bar);
    let (subject, is_status) = (
        parsing::CommandPathArgument::from_matches(&matches),
        matches!(arguments.command, Command::Status(_)),
    );
    let prepared = subject.as_ref().map_or(Ok(()), parsing::CommandPathArgument::check_and_switch_user);
    prepared.and_then(|()| dispatch(arguments.command)).unwrap_or_else(|error| {
        let text = subject.map_or_else(|| error.to_string(), |subject| subject.explain_error(&error));
        eprintln!("redoubt: {}", escaping::escape_multiline(&text));
        match (arguments.detailed_exit_codes, is_status) {
            (true, _) => ExitCode::from(error.class() as u8),
            (_, true) => ExitCode::from(status::EXIT_STATUS_UNKNOWN),
            _ => ExitCode::FAILURE,
        }
    })
}

fn dispatch(command: Command) -> Result<ExitCode> {
    let done = match command {
        Command::Start(arguments) => start::run(arguments),
        Command::Stop(arguments) => stop_reload::stop(arguments),
        Command::Restart(arguments) => stop_reload::restart(&arguments),
        Command::Status(arguments) => return status::run(&arguments),
        Command::Reload(arguments) => stop_reload::reload(arguments),
        Command::Backup(arguments) => backups::run(backups::Arguments::Create(arguments)),
        Command::Branch(arguments) => branches::run(arguments),
        Command::BranchProcess { .. } => crate::launch::branch::run(),
        Command::Node(arguments) => start::run_node(arguments),
        Command::Writer(arguments) => start::run_writer(arguments),
        Command::Reader(arguments) => start::run_reader(arguments),
        Command::Cluster(arguments) => cluster::run(arguments),
        Command::Ctl(command) => ctl::run(command),
        Command::Import(arguments) => import::run(arguments),
        Command::Restore(arguments) => restore::run(arguments),
        Command::Salvage(arguments) => salvage::run(arguments),
        Command::Backtrack(arguments) => restore::backtrack(arguments),
        Command::UpgradePostgres(arguments) => major_upgrade::run(arguments),
        Command::Completions { shell } => {
            output::print(&reference::completions(shell, &parsing::command_definition()))
        }
        Command::Generate(what) => reference::generate(&what, parsing::command_definition()),
        Command::Formats { .. } => output::print_line(upgrade::compatible_format_versions()),
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// Returns the mode that the `--processes` flag selects.
fn mode_from_flag(processes: bool) -> ProcessMode {
    if processes { ProcessMode::Processes } else { ProcessMode::Embedded }
}

//! The commands of `redoubt ctl`.

use super::{
    backups, check, config, credentials, inspect, keys, nodes, repair, restore, status, stop_reload,
};
use crate::admin::{clones, console, upgrade};
use crate::cli::output;
use crate::cluster;
use crate::datadir::last_start::{self, LastStart};
use crate::datadir::options::parse_instance;
use crate::datadir::topology::DataDirectory;
use crate::error::Result;
use clap::Subcommand;
use std::path::PathBuf;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Like `redoubt status`, but fails only if there is no cluster, or if an embedded server or a standby does not
    /// respond.
    Status(status::Arguments),
    /// The same as `redoubt stop`.
    Stop(stop_reload::StopArguments),
    /// The same as `redoubt reload`.
    Reload(stop_reload::ReloadArguments),
    /// Checks the indexes and constraints of a running cluster against its rows, and explains how to repair any damage.
    ///
    /// Without `--database` it also compares the storage nodes' copies of each page.
    Check(check::Arguments),
    /// Shows the pages whose copies differ between storage nodes. Changes nothing without `--keep` or `--restore`.
    Repair(repair::Arguments),
    /// Promotes a reader to writer. Sessions that are between transactions move to the new writer.
    Failover {
        /// The cluster's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
        /// The reader to promote; by default the most up-to-date one.
        #[arg(long, value_name = "INSTANCE", value_parser = parse_instance)]
        to: Option<u16>,
        /// Does nothing unless the writer runs in this directory and has a reader. Use it on a machine that is about to
        /// stop.
        #[arg(long)]
        if_writer: bool,
    },
    /// Adds, drains and removes the storage nodes of a multi-machine cluster.
    Node(nodes::Arguments),
    /// Manages the configuration that the members of a multi-machine cluster share.
    #[command(subcommand)]
    Config(config::Arguments),
    /// Clears the warning that the last start omitted options of an earlier one.
    ForgetOptions {
        /// The directory that was started.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Prints a short-lived token, to be used as the password where pg_hba.conf specifies `token`.
    Token(credentials::TokenArguments),
    /// Manages the access keys of the Data API.
    #[command(subcommand)]
    AccessKey(credentials::AccessKeyArguments),
    /// Prints a page, or a range of a storage node's log, in readable form. The cluster must not be running.
    Inspect(inspect::Arguments),
    /// Manages the master keys for encryption at rest, which come from REDOUBT_KEY_FILE or REDOUBT_KEY_COMMAND.
    #[command(subcommand)]
    Key(keys::Arguments),
    /// Lists the archive, takes base backups, and verifies them.
    #[command(subcommand)]
    Backup(backups::Arguments),
    /// Manages snapshots: points in time that stay restorable until they are dropped.
    #[command(subcommand)]
    Snapshot(backups::SnapshotArguments),
    /// Creates a new data directory that shares its pages with an archive, as of now or any point in time in it.
    ///
    /// `--from DIR -D NEW_DIR` works too, as with `restore`.
    Clone(restore::CloneArguments),
    /// Makes a running clone copy its shared pages into its own volume, and waits until that is done.
    Detach {
        /// The clone's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Promotes a running standby to an independent cluster. Stop its primary first.
    Promote(restore::PromoteArguments),
    /// Restarts the members of a cluster one at a time from the currently installed binary.
    Upgrade {
        /// The cluster's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Executes a request from the web console.
    #[command(hide = true)]
    Request { encoded: String },
}

pub(super) fn run(command: Command) -> Result<()> {
    match command {
        Command::Status(arguments) => status::run_ctl(&arguments),
        Command::Stop(arguments) => stop_reload::stop(arguments),
        Command::Reload(arguments) => stop_reload::reload(arguments),
        Command::Check(arguments) => check::run(arguments),
        Command::Repair(arguments) => repair::run(arguments),
        Command::Failover { directory, if_writer: true, .. }
            if !cluster::has_local_writer_with_reader(&directory)? =>
        {
            output::print_line("no writer with a reader runs here")
        }
        Command::Failover { directory, to, .. } => super::switchover::failover(&directory, to),
        Command::Node(arguments) => nodes::run(arguments),
        Command::Config(arguments) => config::run(arguments),
        Command::ForgetOptions { directory } => {
            let dropped = LastStart::clear_omitted_options(DataDirectory::read(&directory)?.path())?;
            output::print_line(match last_start::join_options(&dropped) {
                options if options.is_empty() => "no option was dropped".to_owned(),
                options => format!("forgotten: {options}"),
            })
        }
        Command::Token(arguments) => credentials::run_token_command(arguments),
        Command::AccessKey(arguments) => credentials::run_access_key_command(arguments),
        Command::Inspect(arguments) => inspect::run(arguments),
        Command::Key(arguments) => keys::run(arguments),
        Command::Backup(arguments) => backups::run(arguments),
        Command::Snapshot(arguments) => backups::run_snapshot_command(arguments),
        Command::Clone(arguments) => restore::run_clone_command(arguments),
        Command::Detach { directory } => {
            clones::detach(&directory)?;
            output::print_line("the volume has all of its pages")
        }
        Command::Request { encoded } => output::print_line(console::handle_encoded_request(&encoded)?),
        Command::Promote(arguments) => restore::promote(arguments),
        Command::Upgrade { directory } => {
            upgrade::check_needs_no_stop(&directory)?;
            let changed = crate::datadir::access_rules::lines_with_changed_meaning(&directory);
            changed.iter().try_for_each(|line| output::print_line(format!("warning: {line}")))?;
            let upgrade::UpgradeReport { version, unresponsive_instances } =
                check::print_unrestorable_before_upgrade(&directory)
                    .and_then(|()| upgrade::run(&directory, &super::switchover::print_upgrade_event))?;
            for id in &unresponsive_instances {
                output::print_line(format!("instance-{id} does not answer, and is not upgraded"))?;
            }
            output::print_line(format!(
                "all {}members run {version}",
                if unresponsive_instances.is_empty() { "" } else { "other " }
            ))
        }
    }
}

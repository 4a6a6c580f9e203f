//! `redoubt restore`, `backtrack`, `ctl clone` and `ctl promote`.

use crate::admin::{backups, maintenance};
use crate::backup::cloning::{self, FetchMode};
use crate::backup::restore::{self, RecoveryTarget};
use crate::backup::{branch, reservation};
use crate::cli::output;
use crate::cluster::standby;
use crate::datadir::copies;
use crate::datadir::joining::JoinOptions;
use crate::error::{Context, Result};
use crate::program::shell_quote;
use clap::Args;
use redoubt_archive::{ArchiveListingSource, PgLsn, RestoreTarget, Time};
use redoubt_protocol::CopyCount;
use serde_json::json;
use std::path::{Path, PathBuf};

const VOLUME_EXISTS_MESSAGE: &str = "the cluster has its volume already\n";

/// Arguments of `redoubt restore`.
#[derive(Args)]
#[command(mut_arg("advertise", |advertise| advertise.requires("join")))]
pub(crate) struct Arguments {
    /// The directory of an archived cluster, or an archive.
    #[arg(long, value_name = "DIR")]
    from: String,
    /// The data directory to create; must be missing or empty.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    target: TargetArguments,
    /// Creates a directory for `redoubt start --processes`.
    #[arg(long)]
    processes: bool,
    /// Copies of the new volume: 1, 3 or 6. Six by default, regardless of the source.
    #[arg(long, value_name = "N", value_parser = copies::parse_copy_count)]
    copies: Option<CopyCount>,
    /// Creates a standby, which keeps following the archive and serves read-only queries until it is promoted.
    #[arg(long, conflicts_with = "TargetArguments")]
    standby: bool,
    /// Writes no pages now. The cluster reads them from the archive, and serves queries while it copies them to its
    /// nodes.
    #[arg(long, conflicts_with = "standby")]
    on_demand: bool,
    /// With --join: does nothing if the cluster already has its volume, and resumes an interrupted attempt.
    #[arg(long, requires = "join", conflicts_with = "standby")]
    if_missing: bool,
    #[command(flatten)]
    joining: super::cluster::JoinArguments,
}

#[derive(Args)]
#[group(multiple = false)]
pub(crate) struct TargetArguments {
    /// Recovers exactly the commits up to this time, such as "2026-05-17 14:30:00+02".
    #[arg(long, visible_alias = "recovery-target-time")]
    time: Option<Time>,
    /// Recovers up to this LSN, as returned by pg_current_wal_lsn().
    #[arg(long, visible_alias = "recovery-target-lsn")]
    lsn: Option<PgLsn>,
    /// Recovers up to the newest restore point with this name, from pg_create_restore_point().
    #[arg(long, visible_alias = "recovery-target-name")]
    name: Option<String>,
    /// Recovers to this snapshot.
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
}

/// Arguments of `redoubt backtrack`.
#[derive(Args)]
#[command(mut_group("TargetArguments", |group| group.required(true)))]
pub(crate) struct BacktrackArguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: String,
    #[command(flatten)]
    target: TargetArguments,
    /// A setting for the storage nodes, as in postgresql.conf; may be given several times.
    #[arg(short = 'c', value_name = "NAME=VALUE")]
    settings: Vec<String>,
}

/// Arguments of `redoubt ctl clone`.
#[derive(Args)]
pub(crate) struct CloneArguments {
    /// The data directory to create; must be missing or empty.
    #[arg(value_name = "NEW_DIR")]
    directory: PathBuf,
    /// The directory of an archived cluster, or an archive.
    #[arg(short = 'D', long = "pgdata", visible_alias = "from", value_name = "DIR")]
    from: String,
    #[command(flatten)]
    target: TargetArguments,
    /// Creates a directory for `redoubt start --processes`.
    #[arg(long)]
    processes: bool,
    /// Copies no pages now. The clone reads them from the archive until it has fetched them all in the background, or,
    /// with --join, until it is detached.
    #[arg(long)]
    on_demand: bool,
    /// Reads all shared pages now, and falls back to an older base backup if one is damaged.
    #[arg(long, conflicts_with = "on_demand")]
    verify: bool,
    /// Creates the first instance of the new multi-machine cluster that this token is for. REDOUBT_JOIN is not read.
    #[arg(long, value_name = "TOKEN", conflicts_with = "processes")]
    join: Option<String>,
    /// Copies of the new volume: 1, 3 or 6. Six by default, regardless of the source.
    #[arg(long, value_name = "N", value_parser = copies::parse_copy_count)]
    copies: Option<CopyCount>,
    /// With --join: the address or host name at which other machines reach this one.
    #[arg(long, value_name = "HOST", requires = "join")]
    advertise: Option<String>,
    /// With --join: does nothing if the cluster already has its volume, and resumes an interrupted attempt.
    #[arg(long, requires = "join")]
    if_missing: bool,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// Arguments of `redoubt ctl promote`.
#[derive(clap::Args)]
pub(crate) struct PromoteArguments {
    /// The standby's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// Promotes with the log received so far, even if the primary was not stopped cleanly or its archive is
    /// unreachable.
    #[arg(long)]
    allow_data_loss: bool,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

impl From<TargetArguments> for RecoveryTarget {
    fn from(TargetArguments { time, lsn, name, snapshot }: TargetArguments) -> Self {
        let target = time
            .map(RestoreTarget::Time)
            .or(lsn.map(|lsn| RestoreTarget::Lsn(lsn.0)))
            .or(name.map(RestoreTarget::RestorePoint));
        snapshot.map_or(Self::Log(target.unwrap_or(RestoreTarget::Latest)), Self::Snapshot)
    }
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    let Arguments { from, directory, target, processes, copies, standby, on_demand, if_missing, joining } =
        arguments;
    let joining = Some(JoinOptions::from(joining)).filter(|joining| joining.join_token.is_some());
    // A user who wants a local copy of a cluster may still have that cluster's join token in the environment.
    let is_left_over = |joining: &JoinOptions| {
        joining.join_token == std::env::var("REDOUBT_JOIN").ok()
            && (processes || restore::is_archive_of_joined_cluster(&from, joining))
    };
    let joining = match joining {
        Some(joining)
            if !if_missing
                && is_left_over(&joining)
                && !std::env::args_os().any(|word| word.as_encoded_bytes().starts_with(b"--join")) =>
        {
            tracing::warn!(
                "restoring onto this machine alone; unset REDOUBT_JOIN before you start the new directory"
            );
            None
        }
        Some(_) if processes => return Err("--processes cannot be used with --join".into()),
        joining => joining,
    };
    let Some(target) = resolve_target_and_flush_archive(
        &from,
        target,
        &directory,
        joining.as_ref().filter(|_| !standby),
        if_missing,
    )?
    else {
        return output::print(VOLUME_EXISTS_MESSAGE);
    };
    let make = if standby { standby::create } else { restore::restore_into };
    let at = restore::create_restored_directory(
        &from,
        if on_demand { ArchiveListingSource::SavedListing } else { ArchiveListingSource::FullListing },
        &target,
        &directory,
        super::mode_from_flag(processes),
        joining.as_ref(),
        |archive, plan, dir| {
            copies::record_copy_count(dir, copies)?;
            match on_demand {
                true => cloning::restore_on_demand(archive, plan, &target, dir),
                false => reservation::check_no_clone_started(dir).and_then(|()| make(archive, plan, dir)),
            }
        },
    )?;
    let done = if standby { "the standby begins at" } else { "restored to" };
    let rest = if on_demand {
        "it needs the archive until all pages are copied to its nodes; redoubt ctl detach waits for that\n"
    } else {
        ""
    };
    output::print(&format!("{done} {at}\n{rest}{}", start_instructions(&directory, processes)))?;
    branch::check_config_files(&directory)
}

/// Resolves the recovery target, and makes the archiver of `from` archive its latest commits before the archive is
/// read. Returns `None` if the cluster being joined already has its volume and that is not an error.
fn resolve_target_and_flush_archive(
    from: &str,
    target: TargetArguments,
    dir: &Path,
    joining: Option<&JoinOptions>,
    if_missing: bool,
) -> Result<Option<RecoveryTarget>> {
    redoubt_archive::enable_long_retries();
    let target = RecoveryTarget::from(target);
    let target = match joining {
        Some(joining) if if_missing => restore::target_still_to_restore(target, dir, joining)?,
        Some(joining) if restore::is_volume_restored_but_dir_unfinished(dir, joining)? => {
            restore::check_same_source_and_target(from, &target, joining)?;
            restore::target_still_to_restore(target, dir, joining)?
        }
        _ => Some(target),
    };
    let has_answered = target.is_some() && backups::flush_archiver(from);
    if has_answered && target.as_ref().is_some_and(RecoveryTarget::needs_current_archive) {
        backups::check_archive_is_current(from)
            .context("run this where the writer is, or give --lsn or --time")?;
    }
    Ok(target)
}

pub(super) fn backtrack(
    BacktrackArguments { directory, target, settings }: BacktrackArguments,
) -> Result<()> {
    redoubt_archive::enable_long_retries();
    let done = maintenance::backtrack(&directory, &target.into(), &settings)?;
    output::print_line(format!("{} pages backtracked to {}", done.page_count, done.reached_point))?;
    output::print_line(format!(
        "undo it with: redoubt backtrack -D {} --lsn {}",
        shell_quote(&directory),
        PgLsn(done.lsn_before_backtrack)
    ))
}

pub(super) fn run_clone_command(arguments: CloneArguments) -> Result<()> {
    let CloneArguments {
        directory,
        from,
        target,
        processes,
        on_demand,
        verify,
        join: join_token,
        copies,
        advertise,
        if_missing,
        json,
    } = arguments;
    let joining =
        join_token.is_some().then_some(JoinOptions { join_token, advertise, ..JoinOptions::default() });
    let Some(target) =
        resolve_target_and_flush_archive(&from, target, &directory, joining.as_ref(), if_missing)?
    else {
        return output::print_json_or_text(json, &json!({}), VOLUME_EXISTS_MESSAGE);
    };
    let at = cloning::run(
        &from,
        &target,
        &directory,
        super::mode_from_flag(processes),
        copies,
        joining.as_ref(),
        match (on_demand, verify) {
            (true, _) => FetchMode::OnDemand,
            (_, true) => FetchMode::LinkOrCopyAndVerify,
            _ => FetchMode::LinkOrCopy,
        },
    )?;
    let shown = directory.display().to_string();
    let document =
        json!({ "lsn": at.lsn, "last_commit": at.last_commit, "directory": shown, "verified": verify });
    let doubt =
        if verify { "" } else { "its shared pages are unverified until they are read; see --verify\n" };
    output::print_json_or_text(
        json,
        &document,
        &format!("cloned at {at}\n{doubt}{}", start_instructions(&directory, processes)),
    )?;
    branch::check_config_files(&directory)
}

pub(super) fn promote(arguments: PromoteArguments) -> Result<()> {
    let report = maintenance::promote(&arguments.directory, arguments.allow_data_loss)?;
    output::print_json_or_text(arguments.json, &report, &format!("{}\n", report.message))
}

pub(super) fn start_instructions(dir: &Path, processes: bool) -> String {
    format!(
        "start it with: redoubt start -D {}{}\n",
        shell_quote(&dir.display().to_string()),
        if processes { " --processes" } else { "" }
    )
}

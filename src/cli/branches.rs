//! `redoubt branch`.

use super::{DirectoryArgument, output};
use crate::admin::branches::{self, BranchReport};
use crate::backup::archiving::ENGINE_CLOCK_ZERO;
use crate::error::{Context, Result};
use crate::managed_branches::requests::MAX_INIT_SCRIPT_BYTES;
use clap::{Args, Subcommand};
use redoubt_archive::{PgLsn, Time};
use redoubt_functions::Oid;
use redoubt_session::branch_access;
use redoubt_session::branches::{BranchPoint, InitScript, NewBranch, ResetTarget};
use redoubt_session::settings::Settings;
use std::fs::File;
use std::io::Read;

/// The role with whose rights the command acts: the superuser that the cluster was created with.
const BOOTSTRAP_SUPERUSER: Oid = 10;

/// Arguments of `redoubt branch`.
#[derive(Subcommand)]
pub(crate) enum Arguments {
    /// Creates a branch of a running cluster, from its present state unless a target is given.
    Create(CreateArguments),
    /// Lists the branches, with the disk space that each keeps.
    List {
        #[command(flatten)]
        cluster: DirectoryArgument,
        /// Prints JSON instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Discards a branch's changes, gives it the parent's present state, and runs its init script again.
    Reset {
        /// The branch's name.
        #[arg(value_name = "NAME")]
        branch: String,
        #[command(flatten)]
        cluster: DirectoryArgument,
        /// Returns to the state from which the branch last started, instead of the parent's present state.
        #[arg(long)]
        to_start: bool,
        /// Prints JSON instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Ends a branch's sessions and deletes it.
    Drop {
        /// The branch's name.
        #[arg(value_name = "NAME")]
        branch: String,
        #[command(flatten)]
        cluster: DirectoryArgument,
    },
}

/// Arguments of `redoubt branch create`.
#[derive(Args)]
pub(crate) struct CreateArguments {
    /// The branch's name: letters, digits, "_" and "-".
    #[arg(value_name = "NAME")]
    branch: String,
    #[command(flatten)]
    cluster: DirectoryArgument,
    #[command(flatten)]
    point: PointArguments,
    /// Lets a role and its members connect, or everybody for "public". Can be repeated.
    #[arg(long, value_name = "ROLE")]
    allow: Vec<String>,
    /// Drops the branch after an interval, such as "3 days".
    #[arg(long, value_name = "INTERVAL", value_parser = parse_expiry)]
    expires: Option<i64>,
    /// A file of SQL that runs before anybody can connect, and again at each reset. If it fails, so does the command.
    #[arg(long, value_name = "FILE", value_parser = read_script)]
    init: Option<String>,
    /// The database in which the init script runs.
    #[arg(short, long, value_name = "NAME", default_value = "postgres", requires = "init")]
    dbname: String,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
#[group(multiple = false)]
struct PointArguments {
    /// Starts from the commits up to this time, such as "5 minutes ago" or "2026-05-17 14:30:00+02".
    #[arg(long, value_parser = parse_time)]
    time: Option<i64>,
    /// Starts from this LSN, as returned by pg_current_wal_lsn().
    #[arg(long)]
    lsn: Option<PgLsn>,
    /// Starts from the newest restore point with this name, from pg_create_restore_point().
    #[arg(long, value_name = "NAME", visible_alias = "name")]
    restore_point: Option<String>,
    /// Starts from this snapshot.
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    match arguments {
        Arguments::Create(arguments) => create(arguments),
        Arguments::List { cluster, json } => {
            let branches = branches::list(&cluster.directory)?;
            output::print_json_or_text(json, &branches, &format_list(&branches))
        }
        Arguments::Reset { branch, cluster, to_start, json } => {
            let target = if to_start { ResetTarget::Start } else { ResetTarget::Parent };
            let report = branches::reset(&cluster.directory, &branch, target)?;
            output::print_json_or_text(
                json,
                &report,
                &format!("reset branch {branch} to LSN {}\n", report.lsn),
            )
        }
        Arguments::Drop { branch, cluster } => {
            branches::drop_branch(&cluster.directory, &branch)?;
            output::print_line(format!("dropped branch {branch}"))
        }
    }
}

fn create(
    CreateArguments { branch, cluster, point, allow, expires, init, dbname, json }: CreateArguments,
) -> Result<()> {
    let point = point
        .time
        .map(BranchPoint::Time)
        .or(point.lsn.map(|lsn| BranchPoint::Lsn(lsn.0)))
        .or(point.restore_point.map(BranchPoint::RestorePoint))
        .or(point.snapshot.map(BranchPoint::Snapshot));
    let access = if allow.is_empty() {
        "only superusers and members of pg_manage_branches may connect; \
         allow others with --allow or redoubt_grant_branch()"
            .into()
    } else {
        format!("these may connect: {}, members of pg_manage_branches, and superusers", allow.join(", "))
    };
    let new = NewBranch {
        name: branch,
        point: point.unwrap_or(BranchPoint::Present),
        expires_at_us: expires,
        init: init.map(|sql| InitScript { sql, database: dbname }),
        owner: BOOTSTRAP_SUPERUSER,
        allowed_roles: allow,
    };
    let report = branches::create(&cluster.directory, new)?;
    let BranchReport { name, lsn, .. } = &report;
    let text = format!(
        "created branch {name} at LSN {lsn}\nconnect at the cluster's address, with -U USER@{name}\n{access}\n"
    );
    output::print_json_or_text(json, &report, &text)
}

fn format_list(branches: &[BranchReport]) -> String {
    let to_seconds =
        |time: &str| time.split_once('.').map_or(time.into(), |(whole, _)| format!("{whole}+00"));
    let rows = branches.iter().map(|branch| {
        [
            branch.name.clone(),
            branch.state.into(),
            branch.lsn.clone(),
            to_seconds(&branch.created),
            branch.expires.as_deref().map_or("never".into(), to_seconds),
            output::format_size(branch.own_bytes),
            output::format_size(branch.shared_bytes),
        ]
    });
    output::format_table(["branch", "state", "from LSN", "created", "expires", "own", "shared"], rows)
}

/// Parses a time that is relative or has its offset from UTC. Returns microseconds since 2000-01-01.
fn parse_time(text: &str) -> Result<i64> {
    if text.trim_end().ends_with(" ago") {
        return Ok(branch_access::parse_time(text, &Settings::default())?);
    }
    Ok(text.parse::<Time>()?.0.saturating_sub(ENGINE_CLOCK_ZERO.0))
}

fn parse_expiry(text: &str) -> Result<i64> {
    Ok(branch_access::parse_time_from_now(text, &Settings::default())?)
}

/// Reads an init script. Arguments are parsed before root switches to the directory's owner, who may not see the file.
fn read_script(path: &str) -> Result<String> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(MAX_INIT_SCRIPT_BYTES as u64 + 1).read_to_end(&mut bytes));
    if read.context("could not read the file")? > MAX_INIT_SCRIPT_BYTES {
        return Err("the file is longer than 256 kB".into());
    }
    Ok(String::from_utf8(bytes).map_err(|_| "the file is not UTF-8")?)
}

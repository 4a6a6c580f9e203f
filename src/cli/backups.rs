//! `redoubt ctl backup` and `snapshot`.

use crate::admin::backups::{self, BackupListing, Snapshot, VerificationReport};
use crate::backup::cloning::multi_machine;
use crate::cli::output::{self, format_size};
use crate::error::{Error, Result};
use crate::instance::reports::{ArchivePoint, ArchiverStatus};
use clap::{Args, Subcommand};
use serde_json::json;

const DAMAGED_LABEL: &str = "(damaged)";

/// Arguments of `redoubt ctl backup`.
#[derive(Subcommand)]
pub(crate) enum Arguments {
    /// Lists the recovery windows, base backups, restore points and snapshots, and the archiver's status.
    List(ArchiveArguments),
    /// Makes a running cluster take a base backup now, and waits for it.
    Create(CreateArguments),
    /// Tests a restore: reads the archive as a new machine would, and compares every page with the running cluster.
    Drill(ArchiveArguments),
    /// Declares a running cluster the primary after a copy of it has also claimed its archive, so that standbys resume
    /// following it.
    Claim(ArchiveArguments),
    /// Releases the retention hold of a deleted on-demand clone. A clone that still needs the hold loses its data.
    Release {
        /// The hold's number, as shown by `list`. Giving a multi-machine clone's name, `clone-ID`, also drops its
        /// snapshot.
        #[arg(value_parser = parse_hold)]
        id: RetentionHoldSelector,
        #[command(flatten)]
        which: ArchiveArguments,
    },
    /// Reads every object, and restores every base backup with its log into a temporary file.
    Verify(ArchiveArguments),
    /// Deletes an entire archive and its snapshots, unless a clone needs it. Stop its cluster first.
    Destroy {
        /// The archive's location.
        #[arg(short = 'D', long = "from", value_name = "LOCATION")]
        place: String,
    },
}

/// The argument of `release`: a hold's number or a clone's name.
#[derive(Clone)]
pub(crate) enum RetentionHoldSelector {
    Number(i64),
    CloneName(String),
}

fn parse_hold(text: &str) -> Result<RetentionHoldSelector, &'static str> {
    if multi_machine::is_clone_snapshot(text) {
        return Ok(RetentionHoldSelector::CloneName(text.into()));
    }
    text.parse()
        .map(RetentionHoldSelector::Number)
        .map_err(|_| "expected a hold's number, or clone- and 16 hexadecimal digits")
}

#[derive(Args)]
pub(crate) struct CreateArguments {
    #[command(flatten)]
    which: ArchiveArguments,
    /// Copies all pages, even if few have changed since the last full backup.
    #[arg(long)]
    full: bool,
}

#[derive(Args)]
pub(crate) struct ArchiveArguments {
    /// A cluster's directory, or an archive.
    #[arg(short = 'D', long = "pgdata", visible_alias = "from", value_name = "DIR")]
    place: String,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// Arguments of `redoubt ctl snapshot`.
#[derive(Subcommand)]
pub(crate) enum SnapshotArguments {
    /// Takes a snapshot of a running cluster, which stays in its archive until it is dropped.
    Create(NamedSnapshotArguments),
    /// Lists the snapshots, with their times and sizes.
    List(ArchiveArguments),
    /// Deletes a snapshot, and frees the objects that nothing else needs.
    Drop(NamedSnapshotArguments),
}

#[derive(Args)]
pub(crate) struct NamedSnapshotArguments {
    /// The snapshot's name.
    name: String,
    #[command(flatten)]
    which: ArchiveArguments,
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    match arguments {
        Arguments::List(ArchiveArguments { place, json }) => {
            let list = backups::list_backups(&place)?;
            output::print_json_or_text(json, &list, &listing_table(&list))
        }
        Arguments::Claim(ArchiveArguments { place, json }) => {
            let lsn = backups::reclaim_archive_folder(&place)?.to_string();
            output::print_json_or_text(
                json,
                &json!({ "lsn": lsn }),
                "this cluster is the primary of its archive\n",
            )
        }
        Arguments::Create(CreateArguments { which: ArchiveArguments { place, json }, full }) => {
            let lsn = backups::create_base_backup(&place, full)?.to_string();
            output::print_json_or_text(
                json,
                &json!({ "lsn": lsn }),
                &format!("base backup done; archived up to LSN {lsn}\n"),
            )
        }
        Arguments::Release { id: RetentionHoldSelector::CloneName(name), which } => {
            let is_released = backups::release_clone_holds(&which.place, &name)?;
            let text = format!(
                "the archive {} for {name}\n",
                if is_released { "has released its hold" } else { "has no hold" }
            );
            output::print_json_or_text(which.json, &json!({ "clone": name, "released": is_released }), &text)
        }
        Arguments::Release { id: RetentionHoldSelector::Number(id), which } => {
            backups::release_hold(&which.place, id)?;
            output::print_json_or_text(which.json, &json!({ "id": id }), &format!("released hold {id}\n"))
        }
        Arguments::Drill(ArchiveArguments { place, json }) => {
            redoubt_archive::enable_long_retries();
            let drilled = backups::run_restore_test(&place)?;
            let ArchivePoint { time, lsn } = &drilled.proven;
            let mut text =
                format!("proven at {time} (LSN {lsn}): {} pages equal the volume's\n", drilled.pages);
            text.extend(
                drilled.warnings.iter().map(|warning| format!("for earlier points in time, {warning}\n")),
            );
            output::print_json_or_text(json, &drilled, &text)
        }
        Arguments::Destroy { place } => output::print_line(if backups::destroy(&place)? {
            "the archive is deleted"
        } else {
            "there is no archive"
        }),
        Arguments::Verify(ArchiveArguments { place, json }) => verify(&place, json),
    }
}

fn verify(place: &str, json: bool) -> Result<()> {
    redoubt_archive::enable_long_retries();
    let report = backups::verify(place)?;
    let VerificationReport { location, objects, snapshots, problems, unverified, warning } = &report;
    let mut lines = problems.clone();
    lines.extend(unverified.iter().map(|reason| format!("unverified: {reason}")));
    if lines.is_empty() {
        lines.push(format!("{objects} objects and {snapshots} snapshots are valid"));
    }
    lines.extend(warning.iter().map(|warning| format!("warning: {warning}")));
    output::print_json_or_text(json, &report, &(lines.join("\n") + "\n"))?;
    match (problems.is_empty(), unverified.is_empty()) {
        (false, _) => Err(Error::ArchiveDamaged(location.clone())),
        (true, false) => Err(Error::Unavailable(format!(
            "could not verify archive \"{location}\": part of it could not be read"
        ))),
        (true, true) => Ok(()),
    }
}

/// Describes the latest point in time that a restore test has verified.
pub(super) fn describe_verified_point(archiver: &ArchiverStatus) -> String {
    archiver.proven.as_ref().map_or("nothing yet; redoubt ctl backup drill proves the archive".into(), |at| {
        format!("the archive at {} (LSN {})", at.time, at.lsn)
    })
}

pub(super) fn run_snapshot_command(arguments: SnapshotArguments) -> Result<()> {
    match arguments {
        SnapshotArguments::Create(NamedSnapshotArguments { name, which }) => {
            redoubt_archive::enable_long_retries();
            let lsn = backups::create_snapshot(&which.place, &name)?.to_string();
            let text = format!("snapshot \"{name}\" is at LSN {lsn}\n");
            output::print_json_or_text(which.json, &json!({ "name": name, "lsn": lsn }), &text)
        }
        SnapshotArguments::List(ArchiveArguments { place, json }) => {
            let snapshots = backups::list_backups(&place)?.snapshots;
            output::print_json_or_text(json, &json!({ "snapshots": snapshots }), &snapshot_table(&snapshots))
        }
        SnapshotArguments::Drop(NamedSnapshotArguments { name, which }) => {
            backups::drop_snapshot(&which.place, &name)?;
            output::print_json_or_text(
                which.json,
                &json!({ "name": name }),
                &format!("snapshot \"{name}\" is dropped\n"),
            )
        }
    }
}

fn snapshot_table(snapshots: &[Snapshot]) -> String {
    if snapshots.is_empty() {
        return "there are no snapshots\n".into();
    }
    let row = |Snapshot { at, name, bytes }: &Snapshot| {
        let (time, lsn) = at.clone().map_or((DAMAGED_LABEL.into(), String::new()), |at| (at.time, at.lsn));
        [name.clone(), time, lsn, format_size(*bytes)]
    };
    output::format_table(["name", "time", "LSN", "size"], snapshots.iter().map(row))
}

fn listing_table(list: &BackupListing) -> String {
    let moment = |at: &ArchivePoint| format!("{}  {:<10}", at.time, at.lsn);
    let state = list.archiver.as_ref().map_or("not running here".into(), |archiver| match &archiver.error {
        Some(error) => format!("{} ms behind, failing: {error}", archiver.lag_ms),
        None => format!("{} ms behind, {} failed attempts", archiver.lag_ms, archiver.failures),
    });
    let mut lines = vec![
        ("archive", list.location.clone()),
        ("size", format!("{} in {} objects", format_size(list.bytes), list.objects)),
        ("archiver", state),
    ];
    if let Some(archiver) = &list.archiver {
        lines.push(("proven", describe_verified_point(archiver)));
        lines.extend(archiver.warnings.iter().map(|warning| ("warning", warning.clone())));
    }
    lines.extend(list.warning.clone().map(|warning| ("warning", warning)));
    if list.windows.is_empty() {
        lines.push(("restorable", "nothing: there is no complete base backup".into()));
    }
    for window in &list.windows {
        lines.extend([("restorable from", moment(&window.from)), ("             to", moment(&window.to))]);
    }
    for base in &list.base_backups {
        let kind = if base.incremental { ", incremental" } else { "" };
        lines.push(("base backup", format!("{}  {}{kind}", moment(&base.at), format_size(base.bytes))));
    }
    for point in &list.restore_points {
        let name = point.name.as_deref().unwrap_or(DAMAGED_LABEL);
        lines.push(("restore point", format!("{}  {name}", moment(&point.at))));
    }
    for kept in &list.snapshots {
        let at = kept.at.as_ref().map_or(DAMAGED_LABEL.into(), moment);
        lines.push(("snapshot", format!("{at}  {}, {}", kept.name, format_size(kept.bytes))));
    }
    for hold in &list.holds {
        let clone = hold.clone.as_deref().unwrap_or("(unfinished)");
        lines.push(("hold", format!("{}  {}  {clone}", hold.since, hold.id)));
    }
    lines.iter().map(|(label, value)| format!("{label:<17}{}\n", value.trim_end())).collect()
}

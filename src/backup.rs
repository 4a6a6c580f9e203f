//! `redoubt ctl backup` and `snapshot`: what an archive holds, and whether it can be read back.

use crate::{archiving, ctl, progress};
use clap::{Args, Subcommand};
use redoubt_archive::{Archive, Kind, Moment, Name, Position, Request, Window};
use serde_json::{Value, json};
use std::error::Error;
use std::path::Path;

/// Arguments of `redoubt ctl backup`.
#[derive(Subcommand)]
pub(crate) enum Arguments {
    /// Which moments can be restored, base backups, restore points, snapshots, and how the archiver is doing.
    List(Which),
    /// Has a running cluster make a base backup now, and waits for it.
    Create(Which),
    /// Reads every object, and restores every base backup with its log into a temporary file.
    Verify(Which),
}

#[derive(Args)]
pub(crate) struct Which {
    /// A cluster's directory, or an archive.
    #[arg(short = 'D', long = "pgdata", visible_alias = "from", value_name = "DIR")]
    place: String,
    /// One JSON document instead of text.
    #[arg(long)]
    json: bool,
}

/// Arguments of `redoubt ctl snapshot`.
#[derive(Subcommand)]
pub(crate) enum SnapshotArguments {
    /// Keeps the present moment of a running cluster in its archive, whatever else expires.
    Create(Named),
    /// Deletes a snapshot, and frees what nothing else needs.
    Drop(Named),
}

#[derive(Args)]
pub(crate) struct Named {
    /// The snapshot's name.
    name: String,
    #[command(flatten)]
    which: Which,
}

impl Which {
    fn print(&self, document: &Value, text: String) -> Result<(), Box<dyn Error>> {
        Ok(ctl::print(&if self.json { format!("{document:#}\n") } else { text })?)
    }
}

/// Does what was asked. The error is the one line that the user sees.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    match arguments {
        Arguments::List(which) => {
            let status = ctl::status(Path::new(&which.place)).unwrap_or_default();
            let list = list(&archiving::open(&which.place)?, &status["writer"]["archiver"])?;
            which.print(&list, table(&list))
        }
        Arguments::Create(which) => {
            let lsn = Position(archiving::ask(Path::new(&which.place), &Request::Base, None)?);
            which.print(
                &json!({ "lsn": lsn.to_string() }),
                format!("base backup done; archived up to LSN {lsn}\n"),
            )
        }
        Arguments::Verify(which) => verify(which),
    }
}

/// The same for snapshots.
pub(crate) fn snapshot(arguments: &SnapshotArguments) -> Result<(), Box<dyn Error>> {
    match arguments {
        SnapshotArguments::Create(Named { name, which }) => {
            let lsn = Position(archiving::ask(Path::new(&which.place), &Request::Flush, None)?);
            archiving::open(&which.place)?.create_snapshot(name, lsn.0)?;
            which.print(
                &json!({ "name": name, "lsn": lsn.to_string() }),
                format!("snapshot \"{name}\" is at LSN {lsn}\n"),
            )
        }
        SnapshotArguments::Drop(Named { name, which }) => {
            archiving::open(&which.place)?.drop_snapshot(name)?;
            which.print(&json!({ "name": name }), format!("snapshot \"{name}\" is dropped\n"))
        }
    }
}

fn verify(which: &Which) -> Result<(), Box<dyn Error>> {
    let check = |archive: &Archive| {
        progress::show("verifying", |progress| archive.verify(&std::env::temp_dir(), progress))
    };
    let archive = archiving::open(&which.place)?;
    let (mut problems, snapshots) = (check(&archive)?, archive.snapshots()?);
    for name in &snapshots {
        problems.extend(
            check(&archive.snapshot(name)?)?.iter().map(|problem| format!("snapshot \"{name}\": {problem}")),
        );
    }
    let (objects, snapshots) = (archive.catalog.names().len(), snapshots.len());
    let text = match problems.is_empty() {
        true => format!("{objects} objects and {snapshots} snapshots are sound\n"),
        false => problems.iter().flat_map(|problem| [problem, "\n"]).collect(),
    };
    which.print(&json!({ "objects": objects, "snapshots": snapshots, "problems": problems }), text)?;
    if problems.is_empty() {
        Ok(())
    } else {
        Err(format!("archive \"{}\" is damaged", archive.location()).into())
    }
}

fn list(archive: &Archive, archiver: &Value) -> Result<Value, Box<dyn Error>> {
    let catalog = &archive.catalog;
    let moment =
        |moment: Moment| json!({ "time": moment.time.to_string(), "lsn": Position(moment.lsn).to_string() });
    let window = |window: Window| json!({ "from": moment(window.from), "to": moment(window.to) });
    let base = |base: &Name| json!({ "at": moment(base.end()), "bytes": catalog.base_bytes(base) });
    let point = |point: &Name| json!({ "at": moment(point.end()), "name": archive.point_name(point).ok() });
    let mut snapshots = Vec::new();
    for name in archive.snapshots()? {
        let kept = archive.snapshot(&name).map(|snapshot| snapshot.catalog).unwrap_or_default();
        let at = kept.of(Kind::Point).next().map(|end| moment(end.end()));
        snapshots.push(json!({ "at": at, "name": name, "bytes": kept.bytes() }));
    }
    Ok(json!({
        "location": archive.location().to_string(),
        "objects": catalog.names().len(),
        "bytes": catalog.bytes(),
        "windows": catalog.windows().into_iter().map(window).collect::<Value>(),
        "base_backups": catalog.of(Kind::Base).map(base).collect::<Value>(),
        "restore_points": catalog.of(Kind::Point).map(point).collect::<Value>(),
        "snapshots": snapshots,
        "archiver": archiver,
    }))
}

fn table(list: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or("(damaged)").to_owned();
    let moment = |at: &Value| format!("{}  {:<10}", text(&at["time"]), text(&at["lsn"]));
    let size_of = |value: &Value| size(value["bytes"].as_u64().unwrap_or(0));
    let each = |key: &str| list[key].as_array().into_iter().flatten();
    let archiver = &list["archiver"];
    let state = match archiver["error"].as_str() {
        _ if archiver.is_null() => "not running here".into(),
        Some(error) => format!("{} ms behind, failing: {error}", archiver["lag_ms"]),
        None => format!("{} ms behind, {} failed attempts", archiver["lag_ms"], archiver["failures"]),
    };
    let mut lines = vec![
        ("archive", text(&list["location"])),
        ("size", format!("{} in {} objects", size_of(list), list["objects"])),
        ("archiver", state),
    ];
    if each("windows").next().is_none() {
        lines.push(("restorable", "nothing: there is no complete base backup".into()));
    }
    for window in each("windows") {
        lines.extend([
            ("restorable from", moment(&window["from"])),
            ("             to", moment(&window["to"])),
        ]);
    }
    lines.extend(
        each("base_backups")
            .map(|base| ("base backup", format!("{}  {}", moment(&base["at"]), size_of(base)))),
    );
    for point in each("restore_points") {
        lines.push(("restore point", format!("{}  {}", moment(&point["at"]), text(&point["name"]))));
    }
    for kept in each("snapshots") {
        lines.push((
            "snapshot",
            format!("{}  {}, {}", moment(&kept["at"]), text(&kept["name"]), size_of(kept)),
        ));
    }
    lines.iter().map(|(label, value)| format!("{label:<17}{}\n", value.trim_end())).collect()
}

fn size(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / f64::from(1 << 20))
}

//! `redoubt salvage`.

use crate::backup::branch;
use crate::backup::salvage::{self, GroupReport, SalvageReport};
use crate::cli::{output, restore};
use crate::datadir::copies;
use crate::error::Result;
use redoubt_protocol::CopyCount;
use std::path::PathBuf;

/// Arguments of `redoubt salvage`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The directories of the surviving storage nodes, or that of a single-machine cluster. None may be running.
    #[arg(long, value_name = "DIR", required = true, num_args = 1..)]
    from: Vec<PathBuf>,
    /// The data directory to create; must be missing or empty.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// Creates a directory for `redoubt start --processes`.
    #[arg(long)]
    processes: bool,
    /// Copies of the new volume: 1, 3 or 6. Six by default, regardless of the source.
    #[arg(long, value_name = "N", value_parser = copies::parse_copy_count)]
    copies: Option<CopyCount>,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(Arguments { from, directory, processes, copies, json }: Arguments) -> Result<()> {
    let report = salvage::run(&from, &directory, super::mode_from_flag(processes), copies)?;
    output::print_json_or_text(
        json,
        &report,
        &(format_report(&report) + &restore::start_instructions(&directory, processes)),
    )?;
    branch::check_config_files(&directory)
}

fn format_report(report: &SalvageReport) -> String {
    let mut lines = vec![format!("salvaged to {}", report.as_of)];
    lines.push(match &report.known_durable {
        Some(lsn) => format!("later commits are missing: the volume had reached at least LSN {lsn}"),
        None => "later commits may be missing: these nodes cannot tell whether there were any".into(),
    });
    for GroupReport { pg, behind_at, missing_pages, newer_pages, .. } in &report.groups {
        lines.extend(
            behind_at.iter().map(|lsn| format!("group {pg}: changes after LSN {lsn} may be missing")),
        );
        lines.extend((*missing_pages > 0).then(|| format!("group {pg}: {missing_pages} pages are missing")));
        lines.extend(
            (*newer_pages > 0)
                .then(|| format!("group {pg}: {newer_pages} pages are from a later point in time")),
        );
    }
    lines.push(match report.consistent {
        true => "the copy is consistent, and has every commit up to that point\n".into(),
        false => "the copy is NOT consistent: dump what can be read, and check it\n".into(),
    });
    lines.join("\n")
}

//! `redoubt ctl check`.

use crate::admin::check;
use crate::cli::{escaping, output};
use crate::error::{Error, Result};
use clap::Args;
use redoubt_session::check::{Counts, Finding, Report, Request};
use std::path::PathBuf;

/// Arguments of `redoubt ctl check`.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// Only this database.
    #[arg(short, long, value_name = "NAME")]
    database: Option<String>,
    /// Only this table, named as in SQL, with its partitions and children. Needs `--database`. May be repeated.
    #[arg(short, long = "table", value_name = "NAME", requires = "database")]
    tables: Vec<String>,
    /// How long to wait for a table that is locked exclusively before reporting it as not checked; 0 is without limit.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(i32::MAX / 1000)))]
    lock_timeout: u32,
    /// One JSON document instead of text.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(Arguments { directory, database, tables, lock_timeout, json }: Arguments) -> Result<()> {
    let mut report = check::run(&directory, Request { database, tables, lock_timeout_s: lock_timeout })?;
    for finding in &mut report.damaged {
        finding.repair = finding.repair.as_deref().map(escaping::sql);
    }
    output::either(json, &report, &text(&report))?;
    if !report.damaged.is_empty() {
        return Err(Error::DataDamaged);
    }
    if report.unchecked.is_empty() { Ok(()) } else { Err("not everything could be checked".into()) }
}

fn text(Report { checked, damaged, unchecked, skipped, unused }: &Report) -> String {
    let mut text = String::new();
    for (verdict, findings) in
        [("skipped", skipped), ("unused", unused), ("NOT CHECKED", unchecked), ("DAMAGED", damaged)]
    {
        for finding in findings {
            text += &escaping::one_line(&format!("{verdict}: {}: {}", subject(finding), finding.problem));
            text += &match &finding.repair {
                Some(repair) => format!("\n{repair}\n\n"),
                None if verdict == "DAMAGED" => "\nNo statement mends this. Restore a backup.\n\n".into(),
                None => "\n".into(),
            };
        }
    }
    let verdict = match (damaged.len(), unchecked.len()) {
        (0, 0) => "no damage".into(),
        (damaged, unchecked) => format!("{damaged} damaged, {unchecked} not checked"),
    };
    let Counts { tables, indexes, constraints } = checked;
    text + &format!("{verdict} (tables: {tables}, indexes: {indexes}, constraints: {constraints})\n")
}

fn subject(Finding { database, table, kind, name, .. }: &Finding) -> String {
    match (table, name) {
        (None, _) => format!("database {database}"),
        (Some(table), None) if kind == "table" => format!("table {table} in database {database}"),
        (Some(table), None) => format!("{kind} of {table} in database {database}"),
        (Some(table), Some(name)) => format!("{kind} {name} of {table} in database {database}"),
    }
}

//! `redoubt ctl check`.

use crate::admin::{check, copies};
use crate::cli::{escaping, output, repair};
use crate::error::{Error, Result};
use clap::Args;
use redoubt_session::check::{CheckedObjectCounts, DEFINITION_KIND, Finding, Report, Request};
use std::path::{Path, PathBuf};

/// The `kind` of the single finding that represents all pages whose copies differ.
const DIFFERING_COPIES_KIND: &str = "copies";

/// Arguments of `redoubt ctl check`.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// Checks only this database.
    #[arg(short, long, value_name = "NAME")]
    database: Option<String>,
    /// Checks only this table, named as in SQL, with its partitions and children. Needs `--database`. May be repeated.
    #[arg(short, long = "table", value_name = "NAME", requires = "database")]
    tables: Vec<String>,
    /// Only compares the storage nodes' copies of each page. Fails if a node cannot be compared.
    #[arg(long, conflicts_with_all = ["database", "tables", "lock_timeout"])]
    copies: bool,
    /// How long to wait for an exclusively locked table before reporting it as not checked; 0 waits forever.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(i32::MAX / 1000)))]
    lock_timeout: u32,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(
    Arguments { directory, database, tables, copies, lock_timeout, json }: Arguments,
) -> Result<()> {
    if copies {
        return compare_page_copies_and_report(&directory, json);
    }
    let is_whole = database.is_none();
    let mut report = check::run(&directory, Request { database, tables, lock_timeout_s: lock_timeout })?;
    for finding in report.damaged.iter_mut().chain(&mut report.unrestorable) {
        finding.repair = finding.repair.as_deref().map(escaping::escape_sql);
    }
    // A failure to compare copies does not fail the check, which has always passed while a node was down.
    let (comparison, mut lines) =
        match if is_whole { copies::compare_page_copies(&directory) } else { Ok(None) } {
            Ok(Some(findings)) => {
                report.damaged.splice(..0, differing_copies_finding(&findings.differing_pages));
                (serde_json::to_value(&findings)?, repair::format_summary(&findings))
            }
            Ok(None) => (serde_json::Value::Null, String::new()),
            Err(error) => (
                serde_json::json!({ "error": error.to_string() }),
                format!("NOT COMPARED: the copies of pages: {error}\n"),
            ),
        };
    let mut document = serde_json::to_value(&report)?;
    document[DIFFERING_COPIES_KIND] = comparison;
    lines += &report_text(&report);
    output::print_json_or_text(json, &document, &lines)?;
    if !report.damaged.is_empty() {
        return Err(Error::DataDamaged);
    }
    if report.unchecked.is_empty() { Ok(()) } else { Err("not everything could be checked".into()) }
}

fn compare_page_copies_and_report(directory: &Path, json: bool) -> Result<()> {
    let findings = repair::compare_all_pages(directory)?;
    let mut text = repair::format_summary(&findings);
    let finding = differing_copies_finding(&findings.differing_pages);
    text.extend(
        finding.iter().map(|finding| format!("DAMAGED: {}: {}\n", describe_object(finding), finding.problem)),
    );
    output::print_json_or_text(json, &serde_json::json!({ "copies": findings }), &text)?;
    if finding.is_some() {
        Err(Error::DataDamaged)
    } else {
        repair::require_all_compared(&findings.uncompared)
    }
}

fn differing_copies_finding(differing_pages: &[u64]) -> Option<Finding> {
    let (first, count) = (differing_pages.first()?, differing_pages.len());
    let problem = format!("pages that differ: {count}, from page {first} on; redoubt ctl repair shows them");
    Some(Finding { kind: DIFFERING_COPIES_KIND.into(), problem, ..Finding::default() })
}

/// Prints the definitions that a dump made after an upgrade would not restore. They keep working, so neither they nor a
/// failure to list them hold up the upgrade.
pub(super) fn print_unrestorable_before_upgrade(directory: &Path) -> Result<()> {
    let mut findings = match crate::admin::upgrade::definitions::list_unrestorable(directory) {
        Ok(Some(findings)) if findings.is_empty() => return Ok(()),
        Ok(Some(findings)) => findings,
        Ok(None) => return Ok(()),
        Err(error) => {
            return output::print_line(format!(
                "could not check the definitions ({error}); run ctl check afterwards"
            ));
        }
    };
    for finding in &mut findings {
        finding.repair = finding.repair.as_deref().map(escaping::escape_sql);
    }
    output::print_line(
        findings_text("unrestorable", &findings)
            + "These definitions keep working. Run their repairs after the upgrade.",
    )
}

fn findings_text(verdict: &str, findings: &[Finding]) -> String {
    let mut text = String::new();
    for finding in findings {
        text += &escaping::escape_single_line(&format!(
            "{verdict}: {}: {}",
            describe_object(finding),
            finding.problem
        ));
        text += &match &finding.repair {
            Some(repair) => format!("\n{repair}\n\n"),
            None if finding.kind == DIFFERING_COPIES_KIND => {
                "\nRepair them first, and check again.\n\n".into()
            }
            None if verdict == "DAMAGED" => {
                "\nThis cannot be repaired with SQL. Restore a backup.\n\n".into()
            }
            None => "\n".into(),
        };
    }
    text
}

fn report_text(Report { checked, damaged, unchecked, skipped, unused, unrestorable }: &Report) -> String {
    let text = [
        findings_text("skipped", skipped),
        findings_text("unused", unused),
        findings_text("unrestorable", unrestorable),
        findings_text("NOT CHECKED", unchecked),
        findings_text("DAMAGED", damaged),
    ]
    .concat();
    let verdict = match (damaged.len(), unchecked.len()) {
        (0, 0) => "no damage".into(),
        (damaged, unchecked) => format!("{damaged} damaged, {unchecked} not checked"),
    };
    let CheckedObjectCounts { tables, indexes, constraints } = checked;
    text + &format!("{verdict} (tables: {tables}, indexes: {indexes}, constraints: {constraints})\n")
}

fn describe_object(Finding { database, table, kind, name, .. }: &Finding) -> String {
    match (table, name) {
        (None, _) if kind == DIFFERING_COPIES_KIND => "the storage nodes' copies".into(),
        (None, Some(object)) if kind == DEFINITION_KIND => format!("{object} in database {database}"),
        (None, _) => format!("database {database}"),
        (Some(table), None) if kind == "table" => format!("table {table} in database {database}"),
        (Some(table), None) => format!("{kind} of {table} in database {database}"),
        (Some(table), Some(name)) => format!("{kind} {name} of {table} in database {database}"),
    }
}

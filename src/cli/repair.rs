//! `redoubt ctl repair`, and the part of `redoubt ctl check`'s output that concerns the copies of pages.

use crate::admin::copies;
use crate::cli::{escaping, output};
use crate::datadir::saved_pages;
use crate::error::{Error, Result};
use crate::instance::copies::{
    ComparisonFindings, CopyReport, CopyVerdict, PageReport, RepairOutcome, RepairSource, UncomparedNode,
};
use clap::{ArgGroup, Args};
use redoubt_archive::PgLsn;
use redoubt_page::Lsn;
use serde_json::json;
use std::path::{Path, PathBuf};

/// Arguments of `redoubt ctl repair`.
#[derive(Args)]
#[command(group(ArgGroup::new("which").args(["pages", "all"])))]
pub(crate) struct Arguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// Selects this page of the volume, and also shows the items in which its copies differ. May be repeated.
    #[arg(long = "page", value_name = "PAGE")]
    pages: Vec<u64>,
    /// With --keep: selects every page for which that node has the newest copy, unless the copies have diverged.
    #[arg(long, requires = "keep")]
    all: bool,
    /// Saves all copies, then replaces them with this storage node's copy. Needs --page or --all.
    #[arg(long, value_name = "NODE", requires = "which")]
    keep: Option<u16>,
    /// Saves all copies, then replaces them with an image from saved_pages. Needs --page.
    #[arg(long, value_name = "FILE", requires = "pages", conflicts_with_all = ["keep", "all"])]
    restore: Option<String>,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(Arguments { directory, mut pages, all, keep, restore, json }: Arguments) -> Result<()> {
    let (are_named, mut uncompared) = (!pages.is_empty(), Vec::new());
    if !are_named {
        let findings = compare_all_pages(&directory)?;
        (pages, uncompared) = (findings.differing_pages, findings.uncompared);
    }
    pages.sort_unstable();
    pages.dedup();
    let choice = match keep {
        Some(node) if all => Some(RepairSource::NodeIfNewest(node)),
        Some(node) => Some(RepairSource::Node(node)),
        None => restore.map(RepairSource::Saved),
    };
    match choice {
        Some(choice) => repair(&directory, &pages, &choice, &uncompared, json)?,
        None => {
            print_page_reports(&copies::inspect_pages(&directory, &pages, are_named)?, &uncompared, json)?
        }
    }
    require_all_compared(&uncompared)
}

/// Compares the storage nodes' copies of all pages. Fails on a standby, which has no storage nodes.
pub(super) fn compare_all_pages(directory: &Path) -> Result<ComparisonFindings> {
    copies::compare_page_copies(directory)?.ok_or_else(|| "a standby has no storage nodes".into())
}

pub(super) fn require_all_compared(uncompared: &[UncomparedNode]) -> Result<()> {
    if uncompared.is_empty() { Ok(()) } else { Err("not all copies could be compared".into()) }
}

pub(super) fn format_summary(findings: &ComparisonFindings) -> String {
    let (compared, differing) = (findings.compared_pages, findings.differing_pages.len());
    format_uncompared_nodes(&findings.uncompared)
        + &format!("copies: {compared} stored pages compared, {differing} differ\n")
}

fn format_uncompared_nodes(nodes: &[UncomparedNode]) -> String {
    let line = |UncomparedNode { node, reason, .. }: &UncomparedNode| {
        format!("NOT COMPARED: node {node}: {reason}\n")
    };
    nodes.iter().map(line).collect()
}

fn print_page_reports(pages: &[PageReport], uncompared: &[UncomparedNode], json: bool) -> Result<()> {
    let count = |verdict: CopyVerdict| pages.iter().filter(|page| page.verdict == verdict).count();
    let (outdated, diverged) = (count(CopyVerdict::Outdated), count(CopyVerdict::Diverged));
    let mut text = String::from_iter(pages.iter().map(page_text)) + &format_uncompared_nodes(uncompared);
    text += &format!("pages with outdated copies: {outdated}, with diverged copies: {diverged}\n");
    if outdated + diverged > 0 {
        text += "Nothing was changed. Choose with --keep NODE, and --page PAGE or --all. \
                 Neither a higher LSN nor a majority proves a copy right.\n";
    }
    output::print_json_or_text(json, &json!({ "pages": pages, "uncompared": uncompared }), &text)?;
    if outdated + diverged > 0 {
        return Err(Error::DataDamaged);
    }
    pages.iter().try_for_each(|page| require_all_compared(&page.uncompared))
}

fn page_text(PageReport { page, owner, verdict, copies, uncompared }: &PageReport) -> String {
    let owner =
        owner.as_ref().map(|owner| format!(" ({})", escaping::escape_single_line(owner))).unwrap_or_default();
    let verdict = match verdict {
        CopyVerdict::Equal => "the copies are equal",
        CopyVerdict::Outdated => "OUTDATED: some copies lack changes",
        CopyVerdict::Diverged => "DIVERGED: an outdated copy was changed, so every choice loses changes",
    };
    let mut text = format!("page {page}{owner}: {verdict}\n");
    text +=
        &output::format_table(["node", "LSN", "digest", "items", "remark"], copies.iter().map(page_copy_row));
    for copy in copies {
        for (slot, item) in &copy.differing_items {
            text += &format!("node {}, slot {slot}: {item}\n", copy.node);
        }
    }
    text + &format_uncompared_nodes(uncompared) + "\n"
}

fn page_copy_row(copy: &CopyReport) -> [String; 5] {
    let position = |lsn: u64| PgLsn(Lsn::new(lsn)).to_string();
    let mut remarks = Vec::from_iter((copy.lsn == 0).then(|| String::from("lacks the page")));
    if let Some((lsn, follows)) = copy.unapplied_lsn.zip(copy.unapplied_follows) {
        remarks.push(format!(
            "cannot apply record {}, which was made for {}",
            position(lsn),
            position(follows)
        ));
    }
    let digest = format!("{:08x}", copy.digest);
    [copy.node.to_string(), position(copy.lsn), digest, copy.items.to_string(), remarks.join("; ")]
}

fn repair(
    directory: &Path,
    pages: &[u64],
    choice: &RepairSource,
    uncompared: &[UncomparedNode],
    json: bool,
) -> Result<()> {
    let outcomes = copies::repair(directory, pages, choice)?;
    let line = |RepairOutcome { page, saved, error }: &RepairOutcome| match error {
        Some(error) => format!("page {page}: NOT REPAIRED: {}\n", escaping::escape_single_line(error)),
        None => format!("page {page}: repaired; saved {}\n", saved.join(", ")),
    };
    let repaired = outcomes.iter().filter(|outcome| outcome.error.is_none()).count();
    let mut text = String::from_iter(outcomes.iter().map(line)) + &format_uncompared_nodes(uncompared);
    text += &format!("{repaired} repaired, {} not repaired\n", outcomes.len() - repaired);
    if repaired > 0 {
        text += &format!(
            "The old images are in {} of the writer's directory. Now restart the cluster, run ctl check, \
             and make a full base backup.\n",
            saved_pages::SAVED_PAGES_FOLDER
        );
    }
    output::print_json_or_text(json, &json!({ "pages": outcomes, "uncompared": uncompared }), &text)?;
    if repaired == outcomes.len() { Ok(()) } else { Err("not every page was repaired".into()) }
}

//! `redoubt ctl inspect`.

use crate::admin::inspect::{self, InspectTarget};
use crate::cli::output;
use crate::error::Result;
use clap::{ArgGroup, Args};
use redoubt_archive::PgLsn;
use redoubt_page::{Lsn, PageId};
use std::path::PathBuf;

/// Arguments of `redoubt ctl inspect`.
#[derive(Args)]
#[command(group(ArgGroup::new("what").required(true).args(["page", "log"])))]
pub(crate) struct Arguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    /// The storage node: 0 to 5 in an embedded cluster, 1 to 6 in a multi-process cluster, as shown by `ctl status`.
    #[arg(long, value_name = "N")]
    node: u16,
    /// A page number. Prints the page's newest image, the later records, and the result of applying them.
    #[arg(long, value_name = "PAGE")]
    page: Option<u64>,
    /// With --page: reads as of this LSN or record number; by default as of the latest LSN that the node knows to be
    /// durable.
    #[arg(long, value_name = "LSN", requires = "page")]
    lsn: Option<PgLsn>,
    /// A range of LSNs or record numbers. Prints those records and the blocks of the node's log that contain them.
    #[arg(long, value_name = "FROM..TO", value_parser = parse_lsn_range)]
    log: Option<(Lsn, Lsn)>,
}

pub(super) fn run(Arguments { directory, node, page, lsn, log }: Arguments) -> Result<()> {
    let page = page.map(|page| InspectTarget::Page { page: PageId::new(page), at: lsn.map(|lsn| lsn.0) });
    let subject =
        page.or(log.map(|(from, to)| InspectTarget::Log { from, to })).expect("one of the two is required");
    output::print(&inspect::run(&directory, node, subject)?)
}

/// Parses an inclusive range `FROM..TO`.
fn parse_lsn_range(text: &str) -> Result<(Lsn, Lsn)> {
    let (from, to) = text.split_once("..").ok_or("expected a range of the form FROM..TO")?;
    let number = |text: &str| text.trim().parse().map(|PgLsn(lsn)| lsn);
    let (from, to) = (number(from)?, number(to)?);
    if from > to { Err("the start of the range must be before its end".into()) } else { Ok((from, to)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_lsn_ranges() {
        let check = |text: &str, expect: Option<(u64, u64)>| {
            let got = parse_lsn_range(text).ok().map(|(from, to)| (from.get(), to.get()));
            assert_eq!(got, expect, "{text}");
        };
        check("5..9", Some((5, 9)));
        check("0/A..0/10", Some((10, 16)));
        check("7..7", Some((7, 7)));
        check("9..5", None);
        check("5", None);
        check("a..5", None);
        check("..", None);
    }
}

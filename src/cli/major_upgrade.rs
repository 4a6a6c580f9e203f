//! `redoubt upgrade-postgres`.

use crate::admin::major_upgrade::{self, UpgradeOutcome};
use crate::cli::output;
use crate::error::{Error, Result};
use crate::program::shell_quote;
use redoubt_archive::PgLsn;
use redoubt_version::PostgresVersion;

/// Arguments of `redoubt upgrade-postgres`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: String,
    /// The new major version: 18.
    #[arg(long, value_name = "MAJOR")]
    to: PostgresVersion,
    /// Lists the problems that block the upgrade, and changes nothing. A running cluster keeps running.
    #[arg(long)]
    check: bool,
    /// A setting for the storage nodes, as in postgresql.conf; may be given several times.
    #[arg(short = 'c', value_name = "NAME=VALUE")]
    settings: Vec<String>,
}

pub(super) fn run(Arguments { directory, to, check, settings }: Arguments) -> Result<()> {
    let UpgradeOutcome { old_version, blockers, undo_lsn } =
        major_upgrade::run(&directory, to, check, &settings)?;
    blockers.iter().try_for_each(output::print_line)?;
    if !blockers.is_empty() {
        return Err(Error::Rejected(format!(
            "the cluster stays at PostgreSQL {old_version}; change or drop what is listed"
        )));
    }
    if old_version == to {
        return output::print_line(format!("the cluster is already at PostgreSQL {to}"));
    }
    if check {
        return output::print_line(format!(
            "the cluster can be upgraded from PostgreSQL {old_version} to {to}"
        ));
    }
    output::print_line(format!("upgraded from PostgreSQL {old_version} to {to}"))?;
    undo_lsn.map_or(Ok(()), |lsn| {
        let directory = shell_quote(&directory);
        output::print_line(format!("undo it with: redoubt backtrack -D {directory} --lsn {}", PgLsn(lsn)))
    })
}

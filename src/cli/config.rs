//! `redoubt ctl config`.

use crate::cli::output;
use crate::datadir::shared_config::{self, SharedConfig};
use crate::datadir::topology::Topology;
use crate::error::Result;
use std::path::PathBuf;

/// Arguments of `redoubt ctl config`.
#[derive(clap::Subcommand)]
pub(crate) enum Arguments {
    /// Shows where a directory's settings, access rules and encryption differ from the cluster's.
    Status {
        /// The directory of any member of the cluster.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
        /// One JSON document instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Makes all that a directory's files say the cluster's configuration, and has all instances reload.
    Publish {
        /// An instance's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    match arguments {
        Arguments::Status { directory, json } => {
            Topology::of(&directory)?;
            let differences = SharedConfig::of(&directory)?.check()?;
            let lines: String = differences.iter().map(|difference| difference.to_string() + "\n").collect();
            let text =
                if lines.is_empty() { "this directory has the cluster's configuration\n" } else { &lines };
            output::either(json, &serde_json::json!({ "differences": differences }), text)
        }
        Arguments::Publish { directory } => {
            Topology::of(&directory)?;
            shared_config::publish(&directory)?;
            output::line("the cluster has this directory's configuration")
        }
    }
}

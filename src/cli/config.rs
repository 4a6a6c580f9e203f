//! `redoubt ctl config`.

use crate::cli::output;
use crate::datadir::shared_config::{self, ConfigFileContents, SharedConfig};
use crate::datadir::topology::Topology;
use crate::error::{Context, Result};
use std::path::PathBuf;

/// Arguments of `redoubt ctl config`.
#[derive(clap::Subcommand)]
pub(crate) enum Arguments {
    /// Shows where a directory's settings, access rules and encryption differ from the cluster's.
    Status {
        /// The directory of any member of the cluster.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
        /// Prints JSON instead of text.
        #[arg(long)]
        json: bool,
    },
    /// Publishes a directory's configuration files as the cluster's configuration, and makes all instances reload.
    Publish {
        /// An instance's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Replaces the cluster's entire configuration, including ALTER SYSTEM settings, and makes all instances reload.
    ///
    /// Standard input is a JSON object with the contents of "postgresql.conf", "pg_hba.conf" and "pg_ident.conf". The
    /// output lists the given settings that need a restart.
    Replace {
        /// The directory of any member of the cluster.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    match arguments {
        Arguments::Status { directory, json } => {
            Topology::detect(&directory)?;
            let differences = SharedConfig::for_directory(&directory)?.differences_from_store()?;
            let lines: String = differences.iter().map(|difference| difference.to_string() + "\n").collect();
            let text = if lines.is_empty() {
                "this directory's configuration matches the cluster's\n"
            } else {
                &lines
            };
            output::print_json_or_text(json, &serde_json::json!({ "differences": differences }), text)
        }
        Arguments::Replace { directory } => {
            Topology::detect(&directory)?;
            let declared: ConfigFileContents =
                serde_json::from_reader(std::io::stdin().lock()).context("standard input")?;
            declared.replace(&directory)?;
            output::print_line(
                serde_json::json!({ "start_settings": declared.settings_needing_restart()? }).to_string(),
            )
        }
        Arguments::Publish { directory } => {
            Topology::detect(&directory)?;
            shared_config::publish_config_files(&directory)?;
            output::print_line("published this directory's configuration to the cluster")
        }
    }
}

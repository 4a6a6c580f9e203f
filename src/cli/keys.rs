//! `redoubt ctl key`.

use crate::cli::output;
use crate::datadir::encryption;
use crate::error::Result;
use clap::Subcommand;
use std::path::PathBuf;

/// Arguments of `redoubt ctl key`.
#[derive(Subcommand)]
pub(crate) enum Arguments {
    /// Prints a new master key.
    New,
    /// Says which master key a directory needs.
    Status {
        /// The cluster's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Puts a directory under the first of the master keys. Its present one must be among the others.
    Rotate {
        /// The cluster's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    output::line(match arguments {
        Arguments::New => encryption::new_master_key()?,
        Arguments::Status { directory } => {
            format!("encrypted with master key {}", encryption::master_key_of(&directory)?)
        }
        Arguments::Rotate { directory } => format!(
            "encrypted with master key {}\na running server archives with it after SELECT pg_reload_conf()",
            encryption::rotate(&directory)?
        ),
    })
}

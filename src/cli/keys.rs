//! `redoubt ctl key`.

use crate::admin::keys::{self, KeyStatus};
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
    /// Shows which master keys a directory needs.
    Status {
        /// The cluster's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
    /// Re-encrypts a directory's data key with the first configured master key. The master key that encrypts it now
    /// must also be configured.
    Rotate {
        /// The cluster's directory.
        #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
        directory: PathBuf,
    },
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    output::print_line(match arguments {
        Arguments::New => encryption::new_master_key()?,
        Arguments::Status { directory } => format_key_status(&KeyStatus::read(&directory)?),
        Arguments::Rotate { directory } => {
            format_key_status(&keys::rotate(&directory)?)
                + "\na running server archives with the new key after SELECT pg_reload_conf()"
        }
    })
}

fn format_key_status(
    KeyStatus { master_key_id, base_image_key_ids, archive_key_ids, branch_key_ids, is_standby }: &KeyStatus,
) -> String {
    let mut text = format!("encrypted with master key {master_key_id}");
    for id in base_image_key_ids.iter().filter(|id| *id != master_key_id) {
        text += &format!("\nit also needs master key {id}, for the pages that it has from an archive");
    }
    for id in archive_key_ids.iter().flatten().filter(|id| *id != master_key_id) {
        text += &format!("\nits archive also needs master key {id}");
    }
    for (branch, ids) in branch_key_ids {
        for id in ids.iter().filter(|id| *id != master_key_id) {
            text += &format!("\nits branch {branch} also needs master key {id}");
        }
    }
    if archive_key_ids.is_none() {
        text += "\nits archive was not checked: that needs every key that the archive was written with";
    }
    if *is_standby {
        text += "\nits primary was not checked: a standby needs every key that it archives with";
    }
    text
}

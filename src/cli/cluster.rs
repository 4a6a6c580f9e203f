//! `redoubt cluster`, and the options with which a member joins.

use crate::cli::output;
use crate::datadir::joining::{self, Joining};
use crate::error::Result;
use std::net::IpAddr;

/// `redoubt cluster`.
#[derive(clap::Subcommand)]
pub(crate) enum Arguments {
    /// Makes a cluster in etcd, and prints the token that admits machines to it. Keep the token secret.
    Init {
        /// etcd://HOST[:PORT],...[/NAME]
        #[arg(long, value_name = "URL")]
        metadata: String,
        /// Pages of 8 KiB in a segment of the volume. 1310720 (10 GiB) by default.
        #[arg(long, value_name = "PAGES", value_parser = clap::value_parser!(u64).range(1024..))]
        segment_pages: Option<u64>,
    },
}

/// How a member joins. Needed for its first start only.
#[derive(clap::Args)]
pub(crate) struct JoinArguments {
    /// Makes a new directory a member of the cluster for which `redoubt cluster init` printed this token.
    #[arg(long, value_name = "TOKEN", env = "REDOUBT_JOIN", hide_env_values = true)]
    join: Option<String>,
    /// With --join: the address at which other machines reach this one; by default the one from which it reaches etcd.
    #[arg(long, value_name = "ADDR", requires = "join")]
    advertise: Option<IpAddr>,
}

impl From<JoinArguments> for Joining {
    fn from(JoinArguments { join, advertise }: JoinArguments) -> Self {
        Self { join, advertise }
    }
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    match arguments {
        Arguments::Init { metadata, segment_pages } => output::line(joining::init(&metadata, segment_pages)?),
    }
}

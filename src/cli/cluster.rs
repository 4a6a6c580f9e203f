//! `redoubt cluster`, and the options for joining a cluster.

use crate::cli::{DirectoryArgument, output};
use crate::datadir::copies;
use crate::datadir::joining::{JoinOptions, Machine};
use crate::datadir::new_cluster::NewCluster;
use crate::datadir::registry::Registry;
use crate::datadir::shared_config::ConfigFileContents;
use crate::datadir::topology::DataDirectory;
use crate::datadir::{join_token, metadata};
use crate::error::Result;
use redoubt_protocol::CopyCount;
use redoubt_version::PostgresVersion;
use std::path::PathBuf;

const ETCD_VARIABLES_HELP: &str = "Access to etcd: REDOUBT_ETCD_CACERT, REDOUBT_ETCD_CERT, REDOUBT_ETCD_KEY (files), REDOUBT_ETCD_USER (NAME:PASSWORD).";

/// Arguments of `redoubt cluster`.
#[derive(clap::Subcommand)]
pub(crate) enum Arguments {
    /// Creates a cluster in a metadata store, and prints a token with which machines join it. Keep the token secret.
    #[command(after_help = ETCD_VARIABLES_HELP)]
    Init {
        /// `etcd://HOST[:PORT],...[/NAME]`, or etcds:// for TLS. In a pod, also kubernetes://NAMESPACE/SECRET, which
        /// doubles as the join token.
        #[arg(long, value_name = "URL")]
        metadata: String,
        /// The number of 8 KiB pages in a segment of the volume. 1310720 (10 GiB) by default.
        #[arg(long, value_name = "PAGES", value_parser = clap::value_parser!(u64).range(1024..))]
        segment_pages: Option<u64>,
        /// Copies of the volume: 1 (in zone a), 3 (one in each zone) or 6 (two in each). Six by default.
        #[arg(long, value_name = "N", value_parser = copies::parse_copy_count)]
        copies: Option<CopyCount>,
        /// The cluster's major version of PostgreSQL: 15 or 18. 15 by default.
        #[arg(long, value_name = "MAJOR")]
        postgres_version: Option<PostgresVersion>,
        /// A directory with the cluster's postgresql.conf, pg_hba.conf and pg_ident.conf. A restore or a clone does not
        /// replace them.
        #[arg(long, value_name = "DIR")]
        config: Option<PathBuf>,
        /// Does nothing if the store already contains a cluster.
        #[arg(long)]
        if_missing: bool,
        #[command(flatten)]
        token: TokenLifetime,
    },
    /// Prints a new join token.
    Token {
        #[command(flatten)]
        token: TokenLifetime,
        /// Revokes all join tokens instead. Existing members are not affected.
        #[arg(long, conflicts_with = "lifetime_s")]
        revoke_all: bool,
        /// A join token issued earlier for this cluster. Needed once, on a member that joined under an earlier release.
        #[arg(long, value_name = "TOKEN", env = "REDOUBT_JOIN", hide_env_values = true)]
        join: Option<String>,
        #[command(flatten)]
        place: DirectoryArgument,
    },
    /// Removes an instance permanently: it stops, and its certificate is rejected.
    RemoveInstance {
        /// The instance's number.
        instance: u16,
        #[command(flatten)]
        place: DirectoryArgument,
    },
    /// Rebuilds a store that has lost the cluster's metadata, from any member's directory.
    #[command(after_help = ETCD_VARIABLES_HELP)]
    Rebuild {
        /// The store's new URL. With this option, run the command for every member while they are stopped.
        #[arg(long, value_name = "URL")]
        metadata: Option<String>,
        #[command(flatten)]
        place: DirectoryArgument,
    },
}

#[derive(clap::Args)]
pub(crate) struct TokenLifetime {
    /// How many seconds the token stays valid for joining.
    #[arg(long, default_value_t = 86_400, value_parser = clap::value_parser!(u64).range(1..))]
    lifetime_s: u64,
}

/// The options for joining a cluster and advertising this member's address.
#[derive(clap::Args)]
pub(crate) struct JoinArguments {
    /// Joins a new directory to a cluster, with a token printed by `redoubt cluster init` or `token`.
    #[arg(long, value_name = "TOKEN", env = "REDOUBT_JOIN", hide_env_values = true)]
    join: Option<String>,
    /// The address or host name at which other machines reach this member; by default the address from which it reaches
    /// the metadata store.
    #[arg(long, value_name = "HOST")]
    advertise: Option<String>,
    /// If this start creates the cluster's pg_hba.conf, the server's own user needs a password over TCP too.
    #[arg(long, env = "REDOUBT_INIT_TCP_PASSWORD")]
    pub(super) init_tcp_password: bool,
}

impl From<JoinArguments> for JoinOptions {
    fn from(JoinArguments { join: join_token, advertise, init_tcp_password }: JoinArguments) -> Self {
        Self { join_token, advertise, requires_tcp_password_at_init: init_tcp_password }
    }
}

pub(super) fn run(arguments: Arguments) -> Result<()> {
    match arguments {
        Arguments::Init { metadata, segment_pages, copies, postgres_version, config, if_missing, token } => {
            let configuration = config.as_deref().map(ConfigFileContents::read).transpose()?;
            let token_lifetime_s = token.lifetime_s;
            let new = NewCluster { segment_pages, copies, postgres_version, configuration, token_lifetime_s };
            match new.create(&metadata)? {
                Some(token) => output::print_line(token),
                None if if_missing => Ok(()),
                None => Err(format!("{metadata} holds a cluster already").into()),
            }
        }
        Arguments::Token { revoke_all: true, place, .. } => {
            join_token::revoke_all(&read_member_description(&place)?)?;
            output::print_line("all join tokens are revoked")
        }
        Arguments::Token { token, join, place, .. } => output::print_line(join_token::issue_join_token(
            &read_member_description(&place)?,
            join.as_deref(),
            token.lifetime_s,
        )?),
        Arguments::RemoveInstance { instance, place } => {
            Registry::update(&read_member_description(&place)?.open_store()?, |registry| {
                registry.remove_instance(instance)
            })?;
            output::print_line(format!("instance {instance} is removed"))
        }
        Arguments::Rebuild { metadata, place } => {
            metadata::rebuild_store(&place.directory, metadata.as_deref())?;
            output::print_line(
                "the store has this member's records; the writer rebuilds the volume's layout from the nodes",
            )
        }
    }
}

fn read_member_description(place: &DirectoryArgument) -> Result<Machine> {
    let directory = DataDirectory::read(&place.directory)?;
    Ok(directory.as_cluster_member().ok_or("this needs a cluster made with redoubt cluster init")?.clone())
}

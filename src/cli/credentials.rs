//! `redoubt ctl token` and `access-key`.

use crate::cli::{DirectoryArgument, output};
use crate::datadir::credentials::Credentials;
use crate::error::Result;
use clap::{Args, Subcommand};

#[derive(Args)]
pub(crate) struct TokenArguments {
    /// The role to log in as.
    #[arg(required_unless_present = "revoke_all")]
    role: Option<String>,
    /// How many seconds the token stays valid for logging in.
    #[arg(long, default_value_t = 900, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    lifetime_s: u64,
    /// Revokes all tokens issued so far.
    #[arg(long, conflicts_with = "role")]
    revoke_all: bool,
    #[command(flatten)]
    place: DirectoryArgument,
}

#[derive(Subcommand)]
pub(crate) enum AccessKeyArguments {
    /// Prints a new key for a role, as the environment variables that AWS's SDKs read.
    Create {
        /// The role that the key logs in as.
        role: String,
        #[command(flatten)]
        place: DirectoryArgument,
    },
    /// Lists the keys and their roles.
    List(DirectoryArgument),
    /// Revokes a key.
    Drop {
        /// The key's ID, as shown by `list`.
        id: String,
        #[command(flatten)]
        place: DirectoryArgument,
    },
}

pub(super) fn run_token_command(arguments: TokenArguments) -> Result<()> {
    let credentials = Credentials::new(&arguments.place.directory);
    match arguments.role {
        Some(role) => output::print_line(credentials.issue_token(&role, arguments.lifetime_s)?),
        None => {
            credentials.revoke_tokens()?;
            output::print_line("all tokens are revoked")
        }
    }
}

pub(super) fn run_access_key_command(arguments: AccessKeyArguments) -> Result<()> {
    match arguments {
        AccessKeyArguments::Create { role, place } => {
            let (id, secret) = Credentials::new(&place.directory).create_key(&role)?;
            output::print_line(format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}"))
        }
        AccessKeyArguments::List(place) => {
            let keys = Credentials::new(&place.directory).access_keys()?;
            keys.iter().try_for_each(|(id, key)| output::print_line(format!("{id}  {}", key.role)))
        }
        AccessKeyArguments::Drop { id, place } => {
            Credentials::new(&place.directory).drop_key(&id)?;
            output::print_line(format!("key {id} is dropped"))
        }
    }
}

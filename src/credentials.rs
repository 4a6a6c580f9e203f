//! `redoubt ctl token` and `access-key`: logins without passwords. Their secrets are one record of the cluster metadata, which is
//! read for each use, so that a revocation holds at once on all instances.

use crate::directory::{self, Found, Mode};
use crate::joining::Machine;
use clap::{Args, Subcommand};
use redoubt_client::{MetadataError, MetadataStore};
use redoubt_data_api::AccessKey;
use redoubt_embedded::SharedFileMetadata;
use redoubt_wire::token;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::error::Error;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const RECORD: &str = "credentials";
const MAX_KEYS: usize = 500;

type Outcome<T> = Result<T, Box<dyn Error>>;

#[derive(Args)]
pub(crate) struct Place {
    /// The cluster's directory.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
}

#[derive(Args)]
pub(crate) struct TokenArguments {
    /// The role to log in as.
    #[arg(required_unless_present = "revoke_all")]
    role: Option<String>,
    /// For how many seconds it can be used to log in.
    #[arg(long, default_value_t = 900, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    lifetime_s: u64,
    /// Makes all tokens issued so far invalid.
    #[arg(long, conflicts_with = "role")]
    revoke_all: bool,
    #[command(flatten)]
    place: Place,
}

#[derive(Subcommand)]
pub(crate) enum KeyArguments {
    /// Prints a new key for a role, as the environment variables that AWS's SDKs read.
    Create {
        role: String,
        #[command(flatten)]
        place: Place,
    },
    /// The keys and their roles.
    List(Place),
    /// Revokes a key.
    Drop {
        id: String,
        #[command(flatten)]
        place: Place,
    },
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    token_secret: Option<String>,
    keys: BTreeMap<String, AccessKey>,
}

/// The record of one cluster. Nothing is opened before it is needed.
pub(crate) struct Credentials {
    directory: PathBuf,
    store: OnceLock<Box<dyn MetadataStore>>,
}

pub(crate) fn run_token(arguments: &TokenArguments) -> Outcome<String> {
    Credentials::of(&arguments.place.directory).change(|record| {
        let Some(role) = &arguments.role else {
            record.token_secret = None;
            return Ok("all tokens are revoked\n".into());
        };
        Ok(token::issue(
            record.token_secret.get_or_insert_with(token::new_secret),
            role,
            arguments.lifetime_s,
        ) + "\n")
    })
}

pub(crate) fn run_key(arguments: &KeyArguments) -> Outcome<String> {
    let (KeyArguments::Create { place, .. } | KeyArguments::List(place) | KeyArguments::Drop { place, .. }) =
        arguments;
    Credentials::of(&place.directory).change(|Record { keys, .. }| match arguments {
        KeyArguments::Create { .. } if keys.len() >= MAX_KEYS => {
            Err(format!("a cluster has at most {MAX_KEYS} keys").into())
        }
        KeyArguments::Create { role, .. } if !(1..64).contains(&role.len()) => {
            Err("a role's name has 1 to 63 bytes".into())
        }
        KeyArguments::Create { role, .. } => {
            let (id, secret) =
                (format!("RDBT{}", token::new_secret()[..16].to_uppercase()), token::new_secret());
            let text = format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}\n");
            keys.insert(id, AccessKey { role: role.clone(), secret });
            Ok(text)
        }
        KeyArguments::List(_) => Ok(keys.iter().map(|(id, key)| format!("{id}  {}\n", key.role)).collect()),
        KeyArguments::Drop { id, .. } => {
            keys.remove(id).ok_or(format!("there is no key {id}"))?;
            Ok(format!("key {id} is dropped\n"))
        }
    })
}

impl Credentials {
    pub(crate) fn of(directory: &Path) -> Self {
        Credentials { directory: directory.into(), store: OnceLock::new() }
    }

    pub(crate) fn token_secret(&self) -> Option<String> {
        self.read()
            .inspect_err(|error| tracing::error!(%error, "tokens cannot be checked"))
            .ok()?
            .1
            .token_secret
    }

    pub(crate) fn key(&self, id: &str) -> Result<Option<AccessKey>, String> {
        Ok(self.read().map_err(|error| error.to_string())?.1.keys.remove(id))
    }

    fn store(&self) -> Outcome<&dyn MetadataStore> {
        if let Some(store) = self.store.get() {
            return Ok(&**store);
        }
        let home = &self.directory;
        if directory::examine(home, Mode::of(home).unwrap_or(Mode::Embedded))? != Found::Cluster {
            return Err(format!("directory \"{}\" holds no cluster", home.display()).into());
        }
        let store: Box<dyn MetadataStore> = match Machine::read(home)? {
            Some(machine) => Box::new(machine.etcd()?),
            None => {
                let store = SharedFileMetadata::open(&home.join("meta"))?;
                std::fs::set_permissions(home.join("meta"), PermissionsExt::from_mode(0o700))?;
                Box::new(store)
            }
        };
        Ok(&**self.store.get_or_init(|| store))
    }

    fn read(&self) -> Outcome<(Option<u64>, Record)> {
        let Some(found) = self.store()?.read(RECORD)? else { return Ok((None, Record::default())) };
        Ok((Some(found.revision), serde_json::from_slice(&found.value)?))
    }

    fn change(&self, change: impl Fn(&mut Record) -> Outcome<String>) -> Outcome<String> {
        loop {
            let (revision, mut record) = self.read()?;
            let (before, answer, after) =
                (serde_json::to_vec(&record)?, change(&mut record)?, serde_json::to_vec(&record)?);
            if before == after {
                return Ok(answer);
            }
            match self.store()?.compare_and_set(RECORD, revision, &after) {
                Err(MetadataError::Conflict) => {}
                written => return Ok(written.map(|_| answer)?),
            }
        }
    }
}

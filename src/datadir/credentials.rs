//! Tokens and access keys: logins without passwords. Their secrets are one record of the cluster metadata, which is
//! read for each use, so that a revocation holds at once on all instances.

use crate::datadir::topology::Topology;
use crate::error::Result;
use redoubt_client::{MetadataError, MetadataStore};
use redoubt_data_api::AccessKey;
use redoubt_embedded::SharedFileMetadata;
use redoubt_wire::token;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const RECORD: &str = "credentials";
const MAX_KEYS: usize = 500;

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

    pub(crate) fn key(&self, id: &str) -> Result<Option<AccessKey>> {
        Ok(self.read()?.1.keys.remove(id))
    }

    pub(crate) fn keys(&self) -> Result<BTreeMap<String, AccessKey>> {
        Ok(self.read()?.1.keys)
    }

    pub(crate) fn issue_token(&self, role: &str, lifetime_s: u64) -> Result<String> {
        self.change(|record| {
            Ok(token::issue(record.token_secret.get_or_insert_with(token::new_secret), role, lifetime_s))
        })
    }

    pub(crate) fn revoke_tokens(&self) -> Result<()> {
        self.change(|record| Ok(record.token_secret.take())).map(drop)
    }

    /// Returns the new key's id and secret.
    pub(crate) fn create_key(&self, role: &str) -> Result<(String, String)> {
        self.change(|Record { keys, .. }| {
            if keys.len() >= MAX_KEYS {
                return Err(format!("a cluster has at most {MAX_KEYS} keys").into());
            }
            if !(1..64).contains(&role.len()) {
                return Err("a role's name has 1 to 63 bytes".into());
            }
            let (id, secret) =
                (format!("RDBT{}", token::new_secret()[..16].to_uppercase()), token::new_secret());
            keys.insert(id.clone(), AccessKey { role: role.into(), secret: secret.clone() });
            Ok((id, secret))
        })
    }

    pub(crate) fn drop_key(&self, id: &str) -> Result<()> {
        self.change(|record| Ok(record.keys.remove(id).ok_or(format!("there is no key {id}"))?)).map(drop)
    }

    fn store(&self) -> Result<&dyn MetadataStore> {
        if let Some(store) = self.store.get() {
            return Ok(&**store);
        }
        let home = &self.directory;

        let store: Box<dyn MetadataStore> = match Topology::of(home)? {
            Topology::Machine(machine) => Box::new(machine.etcd()?),
            _ => {
                let store = SharedFileMetadata::open(&home.join("meta"))?;
                std::fs::set_permissions(home.join("meta"), PermissionsExt::from_mode(0o700))?;
                Box::new(store)
            }
        };
        Ok(&**self.store.get_or_init(|| store))
    }

    fn read(&self) -> Result<(Option<u64>, Record)> {
        let Some(found) = self.store()?.read(RECORD)? else { return Ok((None, Record::default())) };
        Ok((Some(found.revision), serde_json::from_slice(&found.value)?))
    }

    fn change<T>(&self, change: impl Fn(&mut Record) -> Result<T>) -> Result<T> {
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

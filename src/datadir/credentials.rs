//! Login tokens and access keys, which replace passwords. Their secrets are one record in the metadata store, which is
//! read on each use so that a revocation takes effect at once on all instances. While the store is down, logins are
//! checked against this member's local copy.

use crate::datadir::topology::DataDirectory;
use crate::error::{Error, Result};
use redoubt_client::{MetadataError, MetadataStore, MirroredMetadata};
use redoubt_data_api::AccessKey;
use redoubt_wire::token;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const CREDENTIALS_KEY: &str = "credentials";
const MAX_ACCESS_KEYS: usize = 500;
/// How often the metadata store is retried after it has failed.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Default, Serialize, Deserialize)]
struct CredentialsRecord {
    token_secret: Option<String>,
    keys: BTreeMap<String, AccessKey>,
}

/// Reads and changes a cluster's login token secret and access keys in the metadata store. The store is opened on first
/// use.
pub(crate) struct Credentials {
    directory: PathBuf,
    store: OnceLock<Arc<MirroredMetadata>>,
    /// Whether the metadata store has failed. A background thread then waits for the store to recover, so that logins
    /// do not have to wait.
    is_store_down: Arc<AtomicBool>,
}

impl Credentials {
    pub(crate) fn new(directory: &Path) -> Self {
        Credentials { directory: directory.into(), store: OnceLock::new(), is_store_down: Arc::default() }
    }

    pub(crate) fn token_secret(&self) -> Option<String> {
        self.read_for_login()
            .inspect_err(|error| tracing::error!(%error, "tokens cannot be checked"))
            .ok()?
            .token_secret
    }

    pub(crate) fn access_key(&self, id: &str) -> Result<Option<AccessKey>> {
        Ok(self.read_for_login()?.keys.remove(id))
    }

    pub(crate) fn access_keys(&self) -> Result<BTreeMap<String, AccessKey>> {
        Ok(self.read()?.1.keys)
    }

    pub(crate) fn issue_token(&self, role: &str, lifetime_s: u64) -> Result<String> {
        self.update_record(|record| {
            Ok(token::issue_token(
                record.token_secret.get_or_insert_with(token::new_secret),
                role,
                lifetime_s,
            ))
        })
    }

    pub(crate) fn revoke_tokens(&self) -> Result<()> {
        self.update_record(|record| Ok(record.token_secret.take())).map(drop)
    }

    /// Creates an access key for a role. Returns its ID and secret.
    pub(crate) fn create_key(&self, role: &str) -> Result<(String, String)> {
        self.update_record(|CredentialsRecord { keys, .. }| {
            if keys.len() >= MAX_ACCESS_KEYS {
                return Err(format!("a cluster has at most {MAX_ACCESS_KEYS} keys").into());
            }
            if !(1..64).contains(&role.len()) {
                return Err("a role name must be 1 to 63 bytes long".into());
            }
            let (id, secret) =
                (format!("RDBT{}", token::new_secret()[..16].to_uppercase()), token::new_secret());
            keys.insert(id.clone(), AccessKey { role: role.into(), role_oid: None, secret: secret.clone() });
            Ok((id, secret))
        })
    }

    /// Limits the keys for a role name to the role that has the name now, and is about to give it up. This does no harm
    /// if that transaction rolls back.
    pub(crate) fn bind_keys_to_role(&self, name: &str, oid: u32) -> Result<()> {
        let is_unbound = |key: &AccessKey| key.role == name && key.role_oid.is_none();
        // A role without such keys can be dropped while the metadata store is down.
        if !self.read_for_login()?.keys.values().any(is_unbound) {
            return Ok(());
        }
        self.update_record(|record| {
            record.keys.values_mut().filter(|key| is_unbound(key)).for_each(|key| key.role_oid = Some(oid));
            Ok(())
        })
    }

    pub(crate) fn drop_key(&self, id: &str) -> Result<()> {
        self.update_record(|record| Ok(record.keys.remove(id).ok_or(format!("there is no key {id}"))?))
            .map(drop)
    }

    fn store(&self) -> Result<&Arc<MirroredMetadata>> {
        if let Some(store) = self.store.get() {
            return Ok(store);
        }
        let store = DataDirectory::read(&self.directory)?.metadata()?;
        Ok(self.store.get_or_init(|| Arc::new(store)))
    }

    fn read_for_login(&self) -> Result<CredentialsRecord> {
        let store = self.store()?;
        if !self.is_store_down.load(Ordering::SeqCst) {
            match self.read() {
                Err(Error::Metadata(error @ MetadataError::Failed(_))) => {
                    self.probe_store_in_background(store, &error)
                }
                read => return Ok(read?.1),
            }
        }
        store
            .read_local_copy(CREDENTIALS_KEY)?
            .map_or_else(|| Ok(CredentialsRecord::default()), |value| Ok(serde_json::from_slice(&value)?))
    }

    fn probe_store_in_background(&self, store: &Arc<MirroredMetadata>, error: &MetadataError) {
        if self.is_store_down.swap(true, Ordering::SeqCst) {
            return;
        }
        tracing::warn!(%error, "checking tokens and access keys against this member's local copy of the metadata");
        let (store, is_down) = (Arc::downgrade(store), Arc::clone(&self.is_store_down));
        let probe = move || {
            while store.upgrade().is_some_and(|store| store.read(CREDENTIALS_KEY).is_err()) {
                std::thread::park_timeout(PROBE_INTERVAL);
            }
            is_down.store(false, Ordering::SeqCst);
        };
        if std::thread::Builder::new().name("redoubt-probe".into()).spawn(probe).is_err() {
            self.is_store_down.store(false, Ordering::SeqCst);
        }
    }

    fn read(&self) -> Result<(Option<u64>, CredentialsRecord)> {
        let Some(found) = self.store()?.read(CREDENTIALS_KEY)? else {
            return Ok((None, CredentialsRecord::default()));
        };
        Ok((Some(found.revision), serde_json::from_slice(&found.value)?))
    }

    fn update_record<T>(&self, change: impl Fn(&mut CredentialsRecord) -> Result<T>) -> Result<T> {
        loop {
            let (revision, mut record) = self.read()?;
            let (before, answer, after) =
                (serde_json::to_vec(&record)?, change(&mut record)?, serde_json::to_vec(&record)?);
            if before == after {
                return Ok(answer);
            }
            match self.store()?.compare_and_set(CREDENTIALS_KEY, revision, &after) {
                Err(MetadataError::Conflict) => {}
                written => return Ok(written.map(|_| answer)?),
            }
        }
    }
}

//! `redoubt cluster init`.

use crate::datadir::join_token::JoinToken;
use crate::datadir::registry::{REGISTRY_KEY, Registry};
use crate::datadir::shared_config::{self, ConfigFileContents};
use crate::error::Result;
use redoubt_client::{MemoryMetadata, MetadataError, MetadataStore, MirroredMetadata};
use redoubt_metadata::{EtcdCredentials, KubernetesStore, RemoteStore};
use redoubt_protocol::CopyCount;
use redoubt_quic::tls;
use redoubt_version::PostgresVersion;

/// The parameters of a new multi-machine cluster.
pub(crate) struct NewCluster {
    pub(crate) segment_pages: Option<u64>,
    pub(crate) copies: Option<CopyCount>,
    pub(crate) postgres_version: Option<PostgresVersion>,
    pub(crate) configuration: Option<ConfigFileContents>,
    pub(crate) token_lifetime_s: u64,
}

impl NewCluster {
    /// Creates the cluster in the metadata store at `url`. Returns the join token, or `None` if the store already
    /// contains a cluster.
    pub(crate) fn create(&self, url: &str) -> Result<Option<String>> {
        let connect = || RemoteStore::new(url, &EtcdCredentials::default().with_env_overrides());
        let store = connect()?;
        let (revision, stored) =
            store.read(REGISTRY_KEY)?.map(|stored| (stored.revision, stored.value)).unzip();
        if stored.is_some_and(|stored| !Registry::decode(&stored).is_ok_and(|old| old.is_abandoned())) {
            return Ok(None);
        }
        redoubt_crypto::is_encryption_enabled().then(redoubt_crypto::MasterKeys::get).transpose()?;
        let mut registry = Registry {
            cluster: getrandom::u64()?,
            segment_pages: self.segment_pages,
            copies: self.copies.map(CopyCount::count),
            postgres_version: self.postgres_version.map(|version| version.major()),
            refuses_key_tokens: true,
            ..Registry::default()
        };
        let token = if KubernetesStore::is_kubernetes_url(url) {
            registry.authority_key = Some(tls::new_authority_key()?);
            url.into()
        } else {
            JoinToken::add_to_registry(&mut registry, url, &tls::new_authority_key()?, self.token_lifetime_s)?
        };
        // Write this before the registry, or a waiting member would join with the default access rules.
        if let Some(configuration) = &self.configuration {
            configuration.initialise(&MirroredMetadata::new(
                Box::new(connect()?),
                Box::new(MemoryMetadata::default()),
            ))?;
        }
        match store.compare_and_set(REGISTRY_KEY, revision, &serde_json::to_vec(&registry)?) {
            Err(MetadataError::Conflict) => return Ok(None),
            written => written?,
        };
        if redoubt_crypto::is_encryption_enabled() {
            shared_config::check_new_member_encryption(&JoinToken::resolve(&token)?.open_store()?, None)?;
        }
        Ok(Some(token))
    }
}

//! Join tokens. A token contains a random secret. While the token is valid, the registry of members stores the key of
//! the cluster's certificate authority (CA), encrypted with that secret. On Kubernetes the metadata store's URL serves
//! as the token.

use crate::datadir::admission;
use crate::datadir::joining::Machine;
use crate::datadir::metadata::ClusterStore;
use crate::datadir::registry::{REGISTRY_KEY, Registry};
use crate::error::{Error, Result};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use redoubt_client::{MemoryMetadata, MetadataError, MetadataStore, MirroredMetadata};
use redoubt_crypto::{Cipher, KEY_BYTES, TRAILER_BYTES};
use redoubt_metadata::{EtcdCredentials, KubernetesStore, RemoteStore};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Instant, UNIX_EPOCH};

const MAX_VALID_TOKENS: usize = 100;
const AEAD_ASSOCIATED_DATA: &[u8] = b"authority key";

#[derive(Serialize, Deserialize)]
pub(crate) struct JoinToken {
    pub(super) metadata: String,
    pub(super) cluster: u64,
    #[serde(flatten)]
    proof: TokenCredential,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum TokenCredential {
    Secret {
        secret: String,
        expires_s: u64,
    },
    /// A token of an earlier release, which contains the key of the cluster's certificate authority itself.
    Key {
        authority_key: String,
    },
    /// A token without a secret, for a process to which Kubernetes has granted access to the metadata store.
    #[serde(skip)]
    Access,
}

/// The registry's entry for a join token.
#[derive(Serialize, Deserialize)]
pub(super) struct TokenGrant {
    expires_s: u64,
    /// The join token's lifetime in seconds. Earlier releases did not record it.
    #[serde(default)]
    lifetime_s: Option<u64>,
    authority_key: EncryptedCaKey,
}

/// The CA's private key, encrypted.
#[derive(Serialize, Deserialize)]
pub(super) struct EncryptedCaKey(String);

/// Issues a join token. A member that joined under an earlier release must pass an existing token as `earlier` the
/// first time that it issues one.
pub(crate) fn issue_join_token(machine: &Machine, earlier: Option<&str>, lifetime_s: u64) -> Result<String> {
    let (identity, mut text) = (machine.identity()?, String::new());
    Registry::update(&machine.open_store()?, |registry| {
        let earlier = earlier
            .and_then(|text| JoinToken::resolve(text).ok())
            .filter(|token| token.cluster == registry.cluster);
        let given = earlier.and_then(|token| match token.proof {
            TokenCredential::Key { authority_key } => Some(authority_key),
            TokenCredential::Secret { .. } | TokenCredential::Access => token.authority_key(registry).ok(),
        });
        let own = &mut admission::ensure_certificate_entry(registry, machine, &identity)?.authority_key;
        let key = own.as_ref().and_then(|sealed| sealed.decrypt(identity.derived_symmetric_key())).or(given);
        let key = key.ok_or(
            "this member joined under an earlier release: give the cluster's token once, with --join",
        )?;
        *own = Some(EncryptedCaKey::new(&key, identity.derived_symmetric_key()));
        text = JoinToken::add_to_registry(registry, &machine.metadata, &key, lifetime_s)?;
        Ok(())
    })?;
    Ok(text)
}

/// Revokes all join tokens, including those of earlier releases. Existing members are not affected.
pub(crate) fn revoke_all(machine: &Machine) -> Result<()> {
    let revoke = |registry: &mut Registry| {
        registry.grants.clear();
        registry.refuses_key_tokens = true;
        Ok(())
    };
    Registry::update(&machine.open_store()?, revoke).map(drop)
}

impl JoinToken {
    /// Parses the argument of `--join`. For a Kubernetes URL, reads the cluster ID from the metadata store.
    pub(crate) fn resolve(text: &str) -> Result<Self> {
        if KubernetesStore::is_kubernetes_url(text) {
            let stored = RemoteStore::new(text, &EtcdCredentials::default())?.read(REGISTRY_KEY)?;
            let stored =
                stored.ok_or_else(|| MetadataError::Failed(format!("{text} holds no cluster yet")))?;
            let cluster = Registry::decode(&stored.value)?.cluster;
            return Ok(Self { metadata: text.into(), cluster, proof: TokenCredential::Access });
        }
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim()).unwrap_or_default();
        serde_json::from_slice(&bytes).map_err(|_| "--join: this is not a cluster's token".into())
    }

    /// Opens the cluster's metadata store, for a process that has no data directory yet.
    pub(crate) fn open_store(&self) -> Result<MirroredMetadata> {
        Ok(MirroredMetadata::new(Box::new(self.connect()?), Box::new(MemoryMetadata::default())))
    }

    pub(super) fn connect(&self) -> Result<ClusterStore> {
        let remote = RemoteStore::new(&self.metadata, &EtcdCredentials::default().with_env_overrides())?;
        Ok(ClusterStore::new(remote, &self.metadata, self.cluster))
    }

    /// Adds a new token to the registry, and returns its text.
    pub(super) fn add_to_registry(
        registry: &mut Registry,
        metadata: &str,
        authority_key: &str,
        lifetime_s: u64,
    ) -> Result<String> {
        if registry.grants.len() >= MAX_VALID_TOKENS {
            registry.grants.retain(|grant| !grant.has_expired());
        }
        if registry.grants.len() >= MAX_VALID_TOKENS {
            return Err(format!("a cluster has at most {MAX_VALID_TOKENS} join tokens at a time").into());
        }
        let (secret, expires_s) = (redoubt_embedded::random_bytes()?, now_s().saturating_add(lifetime_s));
        registry.grants.push(TokenGrant {
            expires_s,
            lifetime_s: Some(lifetime_s),
            authority_key: EncryptedCaKey::new(authority_key, secret),
        });
        let proof = TokenCredential::Secret { secret: BASE64_URL_SAFE_NO_PAD.encode(secret), expires_s };
        let token = Self { metadata: metadata.into(), cluster: registry.cluster, proof };
        Ok(BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(&token)?))
    }

    /// Returns the key of the cluster's certificate authority. Fails if the token has expired or was revoked.
    pub(super) fn authority_key(&self, registry: &Registry) -> Result<String> {
        let (key, has_expired) = match &self.proof {
            TokenCredential::Access => {
                return Ok(registry
                    .authority_key
                    .clone()
                    .ok_or("a cluster that was made in etcd needs a token")?);
            }
            TokenCredential::Key { authority_key } => {
                ((!registry.refuses_key_tokens).then(|| authority_key.clone()), false)
            }
            TokenCredential::Secret { secret, expires_s } => {
                let secret =
                    BASE64_URL_SAFE_NO_PAD.decode(secret).ok().and_then(|bytes| bytes.try_into().ok());
                let mut grants = registry.grants.iter().filter(|grant| !grant.has_expired());
                (grants.find_map(|grant| grant.authority_key.decrypt(secret?)), now_s() > *expires_s)
            }
        };
        key.ok_or(if has_expired { Error::TokenExpired } else { Error::TokenRevoked })
    }
}

impl TokenGrant {
    pub(super) fn has_expired(&self) -> bool {
        now_s() > self.expires_s
    }
}

/// The time at which this member first saw each join token in the registry. A token is deleted based on the time
/// elapsed since then, not on the wall clock. Otherwise one member's wrong clock could revoke all tokens.
#[derive(Default)]
pub(super) struct TokenFirstSeenTimes(BTreeMap<String, Instant>);

impl TokenFirstSeenTimes {
    /// Deletes from the registry each join token that this member has known for longer than the token's lifetime.
    pub(super) fn remove_expired(&mut self, registry: &mut Registry) {
        self.0.retain(|key, _| registry.grants.iter().any(|grant| grant.authority_key.0 == *key));
        registry.grants.retain(|grant| {
            let age_s =
                self.0.entry(grant.authority_key.0.clone()).or_insert_with(Instant::now).elapsed().as_secs();
            grant.lifetime_s.map_or_else(|| !grant.has_expired(), |lifetime_s| age_s <= lifetime_s)
        });
    }
}

impl EncryptedCaKey {
    pub(super) fn new(authority_key: &str, secret: [u8; KEY_BYTES]) -> Self {
        let mut bytes = [authority_key.as_bytes(), &[0; TRAILER_BYTES]].concat();
        Cipher::new(secret).encrypt(AEAD_ASSOCIATED_DATA, &mut bytes);
        Self(BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    fn decrypt(&self, secret: [u8; KEY_BYTES]) -> Option<String> {
        let mut bytes = BASE64_URL_SAFE_NO_PAD.decode(&self.0).ok()?;
        String::from_utf8(Cipher::new(secret).decrypt(AEAD_ASSOCIATED_DATA, &mut bytes).ok()?.to_vec()).ok()
    }
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

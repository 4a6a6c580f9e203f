//! Join tokens. A token holds a random secret. For as long as it is in force, the registry holds the key of the cluster's
//! certificate authority, encrypted with that secret. On Kubernetes the store's URL serves as a token.

use crate::datadir::admission;
use crate::datadir::joining::Machine;
use crate::datadir::metadata::ClusterStore;
use crate::datadir::registry::{REGISTRY_KEY, Registry};
use crate::error::{Error, Result};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use redoubt_client::{MemoryMetadata, MetadataError, MetadataStore, MirroredMetadata};
use redoubt_crypto::{Cipher, KEY_BYTES, TRAILER_BYTES};
use redoubt_metadata::{Access, Kubernetes, RemoteStore};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Instant, UNIX_EPOCH};

const MAX_GRANTS: usize = 100;
const PLACE: &[u8] = b"authority key";

#[derive(Serialize, Deserialize)]
pub(crate) struct Token {
    pub(super) metadata: String,
    pub(super) cluster: u64,
    #[serde(flatten)]
    proof: Proof,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Proof {
    Secret {
        secret: String,
        expires_s: u64,
    },
    /// What earlier releases printed.
    Key {
        authority_key: String,
    },
    /// Kubernetes has let this process read the store.
    #[serde(skip)]
    Access,
}

/// The registry's side of a token.
#[derive(Serialize, Deserialize)]
pub(super) struct Grant {
    expires_s: u64,
    /// Earlier releases did not note it.
    #[serde(default)]
    lifetime_s: Option<u64>,
    authority_key: SealedKey,
}

/// The authority's key, encrypted.
#[derive(Serialize, Deserialize)]
pub(super) struct SealedKey(String);

/// Issues a token. A member that joined under an earlier release needs a token as well, the first time.
pub(crate) fn issue(machine: &Machine, earlier: Option<&str>, lifetime_s: u64) -> Result<String> {
    let (identity, mut text) = (machine.identity()?, String::new());
    Registry::change(&machine.store()?, |registry| {
        let earlier = earlier
            .and_then(|text| Token::resolve(text).ok())
            .filter(|token| token.cluster == registry.cluster);
        let given = earlier.and_then(|token| match token.proof {
            Proof::Key { authority_key } => Some(authority_key),
            Proof::Secret { .. } | Proof::Access => token.authority_key(registry).ok(),
        });
        let own = &mut admission::enrol(registry, machine, &identity)?.authority_key;
        let key = own.as_ref().and_then(|sealed| sealed.open(identity.derived_key())).or(given);
        let key = key.ok_or(
            "this member joined under an earlier release: give the cluster's token once, with --join",
        )?;
        *own = Some(SealedKey::new(&key, identity.derived_key()));
        text = Token::grant(registry, &machine.metadata, &key, lifetime_s)?;
        Ok(())
    })?;
    Ok(text)
}

/// Revokes every token, those of earlier releases too. Members stay.
pub(crate) fn revoke_all(machine: &Machine) -> Result<()> {
    let revoke = |registry: &mut Registry| {
        registry.grants.clear();
        registry.refuses_key_tokens = true;
        Ok(())
    };
    Registry::change(&machine.store()?, revoke).map(drop)
}

impl Token {
    /// What `--join` was given. For a URL, the store is asked which cluster it holds.
    pub(crate) fn resolve(text: &str) -> Result<Self> {
        if Kubernetes::is_url(text) {
            let stored = RemoteStore::new(text, &Access::default())?.read(REGISTRY_KEY)?;
            let stored =
                stored.ok_or_else(|| MetadataError::Failed(format!("{text} holds no cluster yet")))?;
            let cluster = Registry::decode(&stored.value)?.cluster;
            return Ok(Self { metadata: text.into(), cluster, proof: Proof::Access });
        }
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim()).unwrap_or_default();
        serde_json::from_slice(&bytes).map_err(|_| "--join: this is not a cluster's token".into())
    }

    /// The cluster's metadata, for a process that has no directory yet.
    pub(crate) fn store(&self) -> Result<MirroredMetadata> {
        Ok(MirroredMetadata::new(Box::new(self.connect()?), Box::new(MemoryMetadata::default())))
    }

    pub(super) fn connect(&self) -> Result<ClusterStore> {
        let remote = RemoteStore::new(&self.metadata, &Access::default().with_environment())?;
        Ok(ClusterStore::new(remote, &self.metadata, self.cluster))
    }

    /// Enters a new token in the registry, and returns its text.
    pub(super) fn grant(
        registry: &mut Registry,
        metadata: &str,
        authority_key: &str,
        lifetime_s: u64,
    ) -> Result<String> {
        if registry.grants.len() >= MAX_GRANTS {
            registry.grants.retain(|grant| !grant.has_expired());
        }
        if registry.grants.len() >= MAX_GRANTS {
            return Err(format!("a cluster has at most {MAX_GRANTS} join tokens at a time").into());
        }
        let (secret, expires_s) = (redoubt_embedded::random()?, now_s().saturating_add(lifetime_s));
        registry.grants.push(Grant {
            expires_s,
            lifetime_s: Some(lifetime_s),
            authority_key: SealedKey::new(authority_key, secret),
        });
        let proof = Proof::Secret { secret: BASE64_URL_SAFE_NO_PAD.encode(secret), expires_s };
        let token = Self { metadata: metadata.into(), cluster: registry.cluster, proof };
        Ok(BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(&token)?))
    }

    /// Fails unless the token is in force.
    pub(super) fn authority_key(&self, registry: &Registry) -> Result<String> {
        let (key, has_expired) = match &self.proof {
            Proof::Access => {
                return Ok(registry
                    .authority_key
                    .clone()
                    .ok_or("a cluster that was made in etcd needs a token")?);
            }
            Proof::Key { authority_key } => {
                ((!registry.refuses_key_tokens).then(|| authority_key.clone()), false)
            }
            Proof::Secret { secret, expires_s } => {
                let secret =
                    BASE64_URL_SAFE_NO_PAD.decode(secret).ok().and_then(|bytes| bytes.try_into().ok());
                let mut grants = registry.grants.iter().filter(|grant| !grant.has_expired());
                (grants.find_map(|grant| grant.authority_key.open(secret?)), now_s() > *expires_s)
            }
        };
        key.ok_or(if has_expired { Error::TokenExpired } else { Error::TokenRevoked })
    }
}

impl Grant {
    pub(super) fn has_expired(&self) -> bool {
        now_s() > self.expires_s
    }
}

/// Since when a running member has seen each grant. The wall clock deletes none, or one member's would revoke all tokens.
#[derive(Default)]
pub(super) struct GrantAges(BTreeMap<String, Instant>);

impl GrantAges {
    /// Deletes the grants that it has seen for their whole lifetime.
    pub(super) fn expire(&mut self, registry: &mut Registry) {
        self.0.retain(|key, _| registry.grants.iter().any(|grant| grant.authority_key.0 == *key));
        registry.grants.retain(|grant| {
            let age_s =
                self.0.entry(grant.authority_key.0.clone()).or_insert_with(Instant::now).elapsed().as_secs();
            grant.lifetime_s.map_or_else(|| !grant.has_expired(), |lifetime_s| age_s <= lifetime_s)
        });
    }
}

impl SealedKey {
    pub(super) fn new(authority_key: &str, secret: [u8; KEY_BYTES]) -> Self {
        let mut bytes = [authority_key.as_bytes(), &[0; TRAILER_BYTES]].concat();
        Cipher::new(secret).encrypt(PLACE, &mut bytes);
        Self(BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    fn open(&self, secret: [u8; KEY_BYTES]) -> Option<String> {
        let mut bytes = BASE64_URL_SAFE_NO_PAD.decode(&self.0).ok()?;
        String::from_utf8(Cipher::new(secret).decrypt(PLACE, &mut bytes).ok()?.to_vec()).ok()
    }
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

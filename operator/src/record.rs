//! What the operator has to remember of a cluster. It is in a ConfigMap that stays with the volumes, so a Cluster that is
//! deleted and made again goes on where it was.

use crate::api::{Archive, ClusterSpec, Storage};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The last spec that was accepted, with its image. The cluster is run by this while a newer one is refused.
    pub spec: ClusterSpec,
    /// What `redoubt formats` prints in that image.
    pub formats: String,
    pub zones: Vec<String>,
    pub archive_folder: String,
    /// A StatefulSet's template of claims cannot change, so later sizes go to the claims themselves.
    pub first_storage: Storage,
    /// The archive and folder that a restore or a clone reads, for as long as it needs them.
    pub origin: Option<(Archive, String)>,
    /// Of the archives' keys. Instances have them in their environment, so new ones need new pods.
    pub credentials_digest: String,
    pub progress: Progress,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The metadata have been made.
    pub is_initialized: bool,
    /// The cluster is known to have the configuration files of the accepted spec.
    pub is_published: bool,
    /// As a writer has last reported it.
    pub postgres_version: Option<i32>,
    /// The passwords of the Secrets have been set at least once.
    pub has_roles: bool,
    /// The memberships that the operator has granted: the role, then its member.
    pub grants: BTreeSet<(String, String)>,
    /// The owner that the spec has last named for each database. One that an import or a user has set stays until that changes.
    pub owners: BTreeMap<String, String>,
    /// The published settings that only a start applies.
    pub start_settings: Option<BTreeMap<String, String>>,
    /// How often they have changed. It is part of the pods' revision.
    pub restarts: u32,
    /// Digests of the Secrets that are in use, by their purpose.
    pub secrets: BTreeMap<String, String>,
    /// The snapshot that the server has made for a clone in its source's archive.
    pub origin_snapshot: Option<String>,
    pub import: ImportStage,
    /// Up to when the schedule of snapshots has been followed, in seconds since 1970.
    pub scheduled_until_s: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum ImportStage {
    #[default]
    Copying,
    Following,
    CutOver,
}

impl Record {
    pub fn new(spec: ClusterSpec, archive_folder: String) -> Self {
        Self {
            first_storage: spec.storage.clone(),
            spec,
            formats: String::new(),
            zones: Vec::new(),
            archive_folder,
            origin: None,
            credentials_digest: String::new(),
            progress: Progress::default(),
        }
    }

    /// Whether a writer has ever been seen.
    pub fn has_volume(&self) -> bool {
        self.progress.postgres_version.is_some()
    }

    pub fn archive_location(&self) -> Option<String> {
        self.spec.archive.as_ref().map(|archive| archive.location(&self.archive_folder))
    }

    /// Those that running instances need.
    pub fn archives_in_use(&self) -> impl Iterator<Item = &Archive> {
        self.origin
            .iter()
            .filter(|_| self.spec.is_clone())
            .map(|(archive, _)| archive)
            .chain(&self.spec.archive)
    }

    /// The major version that the cluster is still to be upgraded to.
    pub fn pending_upgrade(&self) -> Option<i32> {
        self.spec
            .postgres_version
            .filter(|wanted| self.progress.postgres_version.is_some_and(|now| now < *wanted))
    }
}

/// SHA-256, as `sha256sum` prints it.
pub fn digest(bytes: impl AsRef<[u8]>) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes.as_ref());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

//! What the operator has to remember of a cluster. It is in a ConfigMap that stays with the volumes, so a Cluster that is
//! deleted and made again goes on where it was.

use crate::api::{Archive, Cluster, ClusterSpec, Storage};
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The last spec that was accepted, with its image. The cluster is run by this while a newer one is refused.
    pub spec: ClusterSpec,
    /// Of the Cluster that had this spec.
    pub cluster_uid: Option<String>,
    /// The formats that its image writes.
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
    /// The name of the snapshot or the hold that the server has made for a clone in its source's archive.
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
            cluster_uid: None,
            formats: String::new(),
            zones: Vec::new(),
            archive_folder,
            origin: None,
            credentials_digest: String::new(),
            progress: Progress::default(),
        }
    }

    /// For a Cluster that has none.
    pub fn first(cluster: &Cluster) -> Self {
        let folder = format!("{}{:.8}", folder_prefix(cluster), cluster.uid().unwrap_or_default());
        Self::new(cluster.spec.clone(), folder)
    }

    /// Whether the data are this Cluster's to delete. Those that a namesake has left are not, until a spec is accepted for them.
    /// Neither are those of a record that was copied from another namespace, which names the original's archive.
    pub fn belongs_to(&self, cluster: &Cluster) -> bool {
        self.cluster_uid == cluster.uid() && self.archive_folder.starts_with(&folder_prefix(cluster))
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

impl Cluster {
    /// Whether it is still to be filled from the archive of the cluster `source`. It may have no record yet.
    pub fn will_read(&self, source: &str, folder: &str) -> bool {
        let is_empty = self.status.as_ref().is_none_or(|status| status.postgres_version.is_none());
        let names_it = self.spec.origin().is_some_and(|origin| {
            origin.cluster.as_deref() == Some(source)
                || origin.folder.as_ref().is_some_and(|path| is_within(path, folder))
        });
        is_empty && names_it && self.name_any() != source && self.metadata.deletion_timestamp.is_none()
    }
}

/// Whether a path that a user gave leads into a cluster's folder of an archive.
pub fn is_within(path: &str, folder: &str) -> bool {
    path.split('/').any(|part| part == folder)
}

fn folder_prefix(cluster: &Cluster) -> String {
    format!("{}.{}.", cluster.namespace().unwrap_or_default(), cluster.name_any())
}

/// SHA-256, as `sha256sum` prints it.
pub fn digest(bytes: impl AsRef<[u8]>) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes.as_ref());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{ClusterStatus, spec_with};

    fn shop(namespace: &str, uid: &str) -> Cluster {
        let mut cluster = Cluster::new("shop", spec_with(""));
        (cluster.metadata.namespace, cluster.metadata.uid) = (Some(namespace.into()), Some(uid.into()));
        cluster
    }

    #[test]
    fn a_refused_namesake_and_a_copy_own_no_data() {
        let accepted =
            |uid: &str| Record { cluster_uid: Some(uid.into()), ..Record::first(&shop("live", "1")) };
        assert!(accepted("1").belongs_to(&shop("live", "1")));
        assert!(!accepted("1").belongs_to(&shop("live", "2")));
        assert!(accepted("2").belongs_to(&shop("live", "2")));
        assert!(!accepted("2").belongs_to(&shop("copy", "2")));
    }

    #[test]
    fn a_restore_needs_its_source_from_its_creation_until_it_has_a_writer() {
        for (name, origin, postgres_version, expected) in [
            ("new", "cluster: shop", None, true),
            ("new", "folder: live.shop.1/", None, true),
            ("new", "cluster: shop", Some(15), false),
            ("new", "cluster: other", None, false),
            ("shop", "cluster: shop", None, false),
        ] {
            let mut cluster = Cluster::new(name, spec_with(&format!("source: {{restore: {{{origin}}}}}")));
            cluster.status = Some(ClusterStatus { postgres_version, ..ClusterStatus::default() });
            assert_eq!(cluster.will_read("shop", "live.shop.1"), expected, "{name} {origin}");
        }
    }
}

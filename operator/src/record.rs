//! The operator's persistent record of a cluster. It is stored in a ConfigMap that is kept with the volumes, so a
//! Cluster that is deleted and recreated resumes where it left off.

use crate::api::{Archive, Cluster, ClusterSpec, Storage};
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The last accepted spec, with its image filled in. The cluster keeps running by this spec while a newer one is
    /// rejected.
    pub spec: ClusterSpec,
    /// The UID of the Cluster whose spec this is.
    pub cluster_uid: Option<String>,
    /// The data formats that the spec's image writes.
    pub formats: String,
    pub zones: Vec<String>,
    pub archive_folder: String,
    /// The storage spec at creation. A StatefulSet's claim template cannot change, so later sizes are applied to the
    /// claims directly.
    pub first_storage: Storage,
    /// The archive and folder that a restore or a clone reads its data from. It is `None` once they are no longer
    /// needed.
    pub origin: Option<(Archive, String)>,
    /// A digest of the archive credentials. Instances get these through their environment, so new credentials require
    /// new pods.
    pub credentials_digest: String,
    pub progress: ClusterProgress,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterProgress {
    /// Whether the cluster's metadata has been created.
    pub is_initialized: bool,
    /// Whether the cluster is known to have received the configuration files of the accepted spec.
    pub is_published: bool,
    /// The PostgreSQL major version that a writer last reported.
    pub postgres_version: Option<i32>,
    /// Whether the roles' passwords have been set from their Secrets at least once.
    pub has_roles: bool,
    /// The role memberships that the operator has granted, as (role, member).
    pub grants: BTreeSet<(String, String)>,
    /// The owner that the spec last named for each database. An owner set by an import or a user stays until the spec
    /// names a different one.
    pub owners: BTreeMap<String, String>,
    /// The settings that were sent to the cluster and that take effect only at a restart.
    pub start_settings: Option<BTreeMap<String, String>>,
    /// How many times `start_settings` has changed. This number is part of the pods' revision, so that each change
    /// restarts the pods.
    pub restarts: u32,
    /// The digests of the Secrets in use, keyed by purpose.
    pub secrets: BTreeMap<String, String>,
    /// For a clone, the name of the snapshot or retention hold that the server has created in the source cluster's
    /// archive to keep the clone's data.
    pub origin_snapshot: Option<String>,
    pub import: ImportStage,
    /// The time up to which scheduled snapshots have been handled, in seconds since the Unix epoch.
    pub scheduled_until_s: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum ImportStage {
    #[default]
    Copying,
    Following,
    CutOver,
}

impl ClusterRecord {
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
            progress: ClusterProgress::default(),
        }
    }

    /// Returns the initial record for a Cluster that has none yet.
    pub fn initial(cluster: &Cluster) -> Self {
        let folder = format!("{}{:.8}", archive_folder_prefix(cluster), cluster.uid().unwrap_or_default());
        Self::new(cluster.spec.clone(), folder)
    }

    /// Whether this Cluster owns the data that this record describes, and may delete it. A Cluster that reuses an
    /// earlier Cluster's name owns the leftover data only once its spec is accepted. A record copied from another
    /// namespace gives no ownership either, because it refers to the original cluster's archive.
    pub fn is_owned_by_cluster(&self, cluster: &Cluster) -> bool {
        self.cluster_uid == cluster.uid() && self.archive_folder.starts_with(&archive_folder_prefix(cluster))
    }

    /// Whether the volume exists, which is known once a writer has been seen.
    pub fn has_volume(&self) -> bool {
        self.progress.postgres_version.is_some()
    }

    pub fn archive_location(&self) -> Option<String> {
        self.spec.archive.as_ref().map(|archive| archive.location(&self.archive_folder))
    }

    /// Returns the archives that the cluster's running instances need access to.
    pub fn archives_in_use(&self) -> impl Iterator<Item = &Archive> {
        self.origin
            .iter()
            .filter(|_| self.spec.is_clone())
            .map(|(archive, _)| archive)
            .chain(&self.spec.archive)
    }

    /// Returns the major version of an upgrade that is requested but not done yet.
    pub fn pending_upgrade(&self) -> Option<i32> {
        self.spec
            .postgres_version
            .filter(|wanted| self.progress.postgres_version.is_some_and(|now| now < *wanted))
    }
}

impl Cluster {
    /// Whether this Cluster has yet to be filled from the archive of the cluster `source`. This Cluster may not have an
    /// operator record yet.
    pub fn will_read_archive_of_source(&self, source: &str, folder: &str) -> bool {
        let is_empty = self.status.as_ref().is_none_or(|status| status.postgres_version.is_none());
        let names_it = self.spec.restore_source().is_some_and(|origin| {
            origin.cluster.as_deref() == Some(source)
                || origin.folder.as_ref().is_some_and(|path| is_within_folder(path, folder))
        });
        is_empty && names_it && self.name_any() != source && self.metadata.deletion_timestamp.is_none()
    }
}

/// Whether a user-supplied path points into the given cluster folder of an archive.
pub fn is_within_folder(path: &str, folder: &str) -> bool {
    path.split('/').any(|part| part == folder)
}

fn archive_folder_prefix(cluster: &Cluster) -> String {
    format!("{}.{}.", cluster.namespace().unwrap_or_default(), cluster.name_any())
}

/// Returns the SHA-256 hash in hexadecimal, as `sha256sum` prints it.
pub fn digest(bytes: impl AsRef<[u8]>) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes.as_ref());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{ClusterStatus, spec_with_fields};

    fn example_cluster(namespace: &str, uid: &str) -> Cluster {
        let mut cluster = Cluster::new("shop", spec_with_fields(""));
        (cluster.metadata.namespace, cluster.metadata.uid) = (Some(namespace.into()), Some(uid.into()));
        cluster
    }

    #[test]
    fn a_cluster_record_belongs_only_to_the_cluster_that_created_it() {
        let accepted = |uid: &str| ClusterRecord {
            cluster_uid: Some(uid.into()),
            ..ClusterRecord::initial(&example_cluster("live", "1"))
        };
        assert!(accepted("1").is_owned_by_cluster(&example_cluster("live", "1")));
        assert!(!accepted("1").is_owned_by_cluster(&example_cluster("live", "2")));
        assert!(accepted("2").is_owned_by_cluster(&example_cluster("live", "2")));
        assert!(!accepted("2").is_owned_by_cluster(&example_cluster("copy", "2")));
    }

    #[test]
    fn a_restore_needs_its_source_archive_until_it_has_a_writer() {
        for (name, origin, postgres_version, expected) in [
            ("new", "cluster: shop", None, true),
            ("new", "folder: live.shop.1/", None, true),
            ("new", "cluster: shop", Some(15), false),
            ("new", "cluster: other", None, false),
            ("shop", "cluster: shop", None, false),
        ] {
            let mut cluster =
                Cluster::new(name, spec_with_fields(&format!("source: {{restore: {{{origin}}}}}")));
            cluster.status = Some(ClusterStatus { postgres_version, ..ClusterStatus::default() });
            assert_eq!(
                cluster.will_read_archive_of_source("shop", "live.shop.1"),
                expected,
                "{name} {origin}"
            );
        }
    }
}

//! Reconciles Snapshot objects. Each represents the snapshot of the same name in its cluster's archive.

use crate::api::{Cluster, Snapshot, SnapshotStatus};
use crate::error::{Error, Result, refuse_if};
use crate::kubernetes::{LONG_COMMAND_TIMEOUT, NamespaceClient, exclusive_command};
use crate::{Operator, conditions};
use k8s_openapi::api::core::v1 as core;
use kube::runtime::controller::Action;
use kube::{Api, ResourceExt};
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The parts of `redoubt ctl backup list --json` that the operator reads.
#[derive(Deserialize)]
struct BackupListing {
    location: String,
    snapshots: Vec<ListedSnapshot>,
}

#[derive(Deserialize)]
struct ListedSnapshot {
    name: String,
    /// The snapshot's point in time, or `None` if it is unfinished.
    at: Option<PointInTime>,
    bytes: i64,
}

#[derive(Deserialize)]
struct PointInTime {
    time: String,
    lsn: String,
}

impl Snapshot {
    pub fn is_taken(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.lsn.is_some())
    }
}

pub async fn reconcile(cached: Arc<Snapshot>, operator: Arc<Operator>) -> Result<Action> {
    let namespace = &operator.namespace_client(&*cached);
    let Some(snapshot) = &namespace.get::<Snapshot>(&cached.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let before = snapshot.status.clone().unwrap_or_default();
    let outcome = if snapshot.metadata.deletion_timestamp.is_some() {
        match drop_snapshot(namespace, snapshot).await {
            Ok(()) => return namespace.set_finalizer(snapshot, false).await.map(|()| Action::await_change()),
            Err(error) => Err(error),
        }
    } else if snapshot.is_taken() {
        return Ok(Action::await_change());
    } else {
        create_snapshot(namespace, snapshot).await
    };
    let conditions = conditions::update_conditions(
        namespace,
        snapshot,
        &before.conditions,
        &[("Ready", outcome.clone().map(drop))],
    )
    .await;
    namespace.set_status(snapshot, json!(SnapshotStatus { conditions, ..outcome.unwrap_or(before) })).await?;
    Ok(Action::requeue(RETRY_INTERVAL))
}

async fn create_snapshot(namespace: &NamespaceClient, snapshot: &Snapshot) -> Result<SnapshotStatus> {
    let name = &snapshot.spec.cluster;
    let cluster = namespace
        .get::<Cluster>(name)
        .await?
        .ok_or_else(|| Error::Refused(format!("there is no Cluster {name}")))?;
    refuse_if(cluster.spec.archive.is_none(), format!("the Cluster {name} has no archive"))?;
    namespace.set_finalizer(snapshot, true).await?;
    let archive = SnapshotAccess { namespace, cluster: &cluster, name: snapshot.name_any() };
    match archive.find().await? {
        Some(found) if found.lsn.is_some() => return Ok(found),
        Some(_unfinished) => archive.run_snapshot_command("drop").await?,
        None => {}
    }
    archive.run_snapshot_command("create").await?;
    archive.find().await?.ok_or_else(|| Error::Waiting("the archive does not list it yet".into()))
}

/// Drops the snapshot from the archive. Does nothing if the Cluster or the namespace is being deleted, because the
/// archive outlives both.
async fn drop_snapshot(namespace: &NamespaceClient, snapshot: &Snapshot) -> Result {
    let home = Api::<core::Namespace>::all(namespace.client.clone()).get(&namespace.name).await?;
    let is_in_use = |cluster: &Cluster| {
        cluster.spec.archive.is_some()
            && cluster.metadata.deletion_timestamp.is_none()
            && home.metadata.deletion_timestamp.is_none()
    };
    let Some(cluster) = namespace.get(&snapshot.spec.cluster).await?.filter(is_in_use) else { return Ok(()) };
    let archive = SnapshotAccess { namespace, cluster: &cluster, name: snapshot.name_any() };
    let folder = cluster.status.as_ref().and_then(|status| status.archive_folder.as_deref());
    for (clone, spec) in
        namespace.dependent_clusters(&snapshot.spec.cluster, folder.unwrap_or_default()).await?
    {
        let is_needed = spec.restore_source().is_some_and(|origin| origin.snapshot == snapshot.metadata.name);
        refuse_if(is_needed, format!("the Cluster {clone} still needs it"))?;
    }
    let taken_at = snapshot.status.as_ref().and_then(|status| status.time.clone());
    match archive.find().await? {
        Some(found) if taken_at.is_none() || found.time.is_none() || found.time == taken_at => {
            archive.run_snapshot_command("drop").await
        }
        _ => Ok(()),
    }
}

/// Runs commands on one snapshot of an archive, through the writer's pod.
struct SnapshotAccess<'a> {
    namespace: &'a NamespaceClient,
    cluster: &'a Cluster,
    name: String,
}

impl SnapshotAccess<'_> {
    async fn find(&self) -> Result<Option<SnapshotStatus>> {
        let BackupListing { location, snapshots } =
            serde_json::from_str(&self.run("ctl backup list --json").await?)?;
        Ok(snapshots.into_iter().find(|listed| listed.name == self.name).map(|listed| {
            let (time, lsn) = listed.at.map(|at| (at.time, at.lsn)).unzip();
            SnapshotStatus {
                conditions: Vec::new(),
                time,
                lsn,
                bytes: Some(listed.bytes),
                location: Some(location),
            }
        }))
    }

    async fn run_snapshot_command(&self, verb: &str) -> Result {
        self.run(&format!("ctl snapshot {verb} {}", self.name)).await.map(drop)
    }

    async fn run(&self, words: &str) -> Result<String> {
        let writer = self.cluster.status.as_ref().and_then(|status| status.writer.as_ref());
        let writer = writer.ok_or_else(|| Error::Waiting("waiting for a writer".into()))?;
        self.namespace
            .exec(writer, &exclusive_command("/tmp/snapshot.lock", words), None, LONG_COMMAND_TIMEOUT)
            .await
    }
}

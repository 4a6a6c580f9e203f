//! An instance that steps down stores a [`HandoverManifest`] of its sessions in the metadata store, where its successor
//! is sure to find it before serving clients. The successor replaces it with a report for `redoubt ctl`. The sessions
//! themselves are transferred through the routers.
//!
//! Role changes do not depend on this. Without a manifest there is no report, and sessions that use LISTEN or advisory
//! locks are ended.

use super::ClusterOverview;
use super::state::InstanceState;
use crate::datadir::metadata;
use crate::error::Result;
use redoubt_client::{MetadataStore, newest_epoch};
use redoubt_session::cluster::{Cluster as _, Member, Role, WaitCondition};
use redoubt_session::settings::Parameter;
use redoubt_wire::{HandoverManifest, HandoverReport};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a command waits for an instance's report on the sessions that it resumed. No report appears while the
/// metadata store rejects writes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay before retrying a failed write of the report that says which handed-over sessions were resumed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum ManifestEntry {
    /// The sessions that an instance left for its successor when it stepped down. The list is valid in only one volume
    /// epoch: the next one if a writer left it, the same one if a reader did. In any later epoch, the sessions' locks
    /// may already have been granted to others.
    Left {
        for_epoch: u64,
        manifest: HandoverManifest,
    },
    /// The process with this run ID has taken the list of handed-over sessions. Only one process may take it, because a
    /// second could not know which of the sessions' locks the first has granted.
    Taken {
        run: u64,
    },
    Done {
        run: u64,
        report: Option<HandoverReport>,
    },
}

/// Stores the list of the sessions that this instance has handed to the router, for its successor to take.
pub(super) fn publish_manifest(dir: &Path, state: &InstanceState, manifest: HandoverManifest) {
    if let Err(error) = try_publish_manifest(dir, state, manifest) {
        tracing::warn!(%error, "could not pass session state to the next instance; sessions that use LISTEN or advisory locks will end");
    }
}

/// Takes the list of sessions that this instance's predecessor left in the metadata store, if any. Called just before
/// the instance assumes a role.
pub(super) fn take_handover_manifest(dir: &Path, state: &Arc<InstanceState>, role: Role) {
    if let Err(error) = try_take_manifest(dir, state, role) {
        tracing::warn!(%error, "sessions that use LISTEN or advisory locks will end");
    }
}

/// Waits until the instance `next` has resumed the sessions handed over to it, and returns its report on the handover.
/// Returns `None` if `next` has taken no manifest, or has stopped.
pub(crate) fn wait_for_report(dir: &Path, next: &Member) -> Option<HandoverReport> {
    let (store, begun) = (metadata::open(dir).ok()?, Instant::now());
    while begun.elapsed() < REPORT_TIMEOUT {
        match read(&store, &manifest_key(next.role, next.id)).ok()??.1 {
            ManifestEntry::Done { run, report } if run == next.run => return report,
            ManifestEntry::Taken { run } if run == next.run => std::thread::park_timeout(POLL_INTERVAL),
            _ => return None,
        }
        ClusterOverview::fetch(dir).ok()?.instances?.iter().find(|member| member.run == next.run)?;
    }
    None
}

fn try_publish_manifest(dir: &Path, state: &InstanceState, manifest: HandoverManifest) -> Result<()> {
    let (store, own) = (metadata::open(dir)?, state.status().local_member);
    let (key, for_epoch) =
        (manifest_key(own.role, own.id), volume_epoch(&store, state)? + u64::from(own.role == Role::Writer));
    let revision = store.read(&key)?.map(|stored| stored.revision);
    write_manifest_entry(&store, &key, revision, &ManifestEntry::Left { for_epoch, manifest }).map(drop)
}

fn try_take_manifest(dir: &Path, state: &Arc<InstanceState>, role: Role) -> Result<()> {
    let (store, key, run) =
        (metadata::open(dir)?, manifest_key(role, state.join_response.id), state.join_response.run);
    let Some((revision, ManifestEntry::Left { for_epoch, manifest })) = read(&store, &key)? else {
        return Ok(());
    };
    if for_epoch != volume_epoch(&store, state)? {
        return Ok(());
    }
    let (instance, host) = state.server.get().cloned().ok_or("the instance has no server")?;
    let revision = write_manifest_entry(&store, &key, Some(revision), &ManifestEntry::Taken { run })?;
    host.reserve_for_incoming_sessions(&manifest);
    // Wait for the sessions for as long as routers try to deliver them.
    let patience = Duration::from_secs(instance.settings().int(Parameter::FailoverWait) as u64);
    let waiting = state.clone();
    state.spawn_essential_thread("redoubt-arrival", move || {
        // The sessions arrive once this instance has its role, and a catalog migration before that may take long.
        while role == Role::Writer && !waiting.wait(WaitCondition::Promoted, patience) {}
        let done = ManifestEntry::Done { run, report: host.wait_for_sessions(&manifest, patience) };
        let is_replaced = || read(&store, &key).is_ok_and(|now| now.is_none_or(|(now, _)| now != revision));
        while write_manifest_entry(&store, &key, Some(revision), &done).is_err() && !is_replaced() {
            std::thread::park_timeout(RETRY_AFTER);
        }
        Ok(())
    });
    Ok(())
}

/// Returns the volume epoch. On a writer this is the epoch in which it opened the volume, even if another writer has
/// since replaced it. Other instances read the newest epoch from the metadata store.
fn volume_epoch(store: &dyn MetadataStore, state: &InstanceState) -> Result<u64> {
    Ok(match state.writer_volume.get() {
        Some(volume) => volume.volume_epoch().get(),
        None => newest_epoch(store)?.ok_or("the metadata store has no volume")?.get(),
    })
}

/// Returns the metadata key under which an instance leaves its list of sessions. A writer's sessions go to the next
/// writer, and a reader's go to the same reader after its restart.
fn manifest_key(role: Role, id: u16) -> String {
    if role == Role::Writer {
        "instances/sessions-writer".into()
    } else {
        format!("instances/sessions-reader-{id}")
    }
}

fn read(store: &dyn MetadataStore, key: &str) -> Result<Option<(u64, ManifestEntry)>> {
    Ok(store
        .read(key)?
        .and_then(|stored| Some((stored.revision, serde_json::from_slice(&stored.value).ok()?))))
}

fn write_manifest_entry(
    store: &dyn MetadataStore,
    key: &str,
    revision: Option<u64>,
    entry: &ManifestEntry,
) -> Result<u64> {
    Ok(store.compare_and_set(key, revision, &serde_json::to_vec(entry)?)?)
}

//! The storage nodes' side of a rolling upgrade. Nodes on other machines share only the metadata store with the
//! command, so the command writes its request there, and each node writes its reply there.

use super::check_installed_binary;
use crate::cluster::progress_wait::{POLL_INTERVAL, ProgressMark, STALL_TIMEOUT, fresh_progress_mark};
use crate::error::{Error, RemoteError, Result};
use crate::{program, signals};
use redoubt_client::{MetadataError, MetadataStore};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

const UPGRADE_REQUEST_KEY: &str = "instances/upgrade";
/// How often a node polls for a request while no upgrade is in progress.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct NodeRestartRequest {
    /// A random ID that the command chooses for this upgrade.
    upgrade: u64,
    /// The run ID (random process ID) of the node process to restart. Run IDs are not reused, so a request that
    /// reappears because the metadata store was restored from a backup matches no process.
    restart: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct NodeUpgradeReply {
    upgrade: u64,
    /// The node's run ID, chosen randomly at each start.
    pub(super) run: u64,
    /// The version of the binary installed for the node, or why that binary cannot be used.
    pub(super) version: Result<String, RemoteError>,
}

fn reply_key(node: u16) -> String {
    format!("instances/upgrade-node-{node}")
}

fn heartbeat_key(node: u16) -> String {
    format!("instances/upgrade-heartbeat-{node}")
}

/// Runs `work` on a storage node. If an upgrade is in progress, publishes heartbeats while `work` runs, to show that
/// the node is alive.
pub(crate) fn with_heartbeat<T>(metadata: Arc<dyn MetadataStore>, node: u16, work: impl FnOnce() -> T) -> T {
    let (_working, ended) = mpsc::channel::<()>();
    let beat = move || {
        while ended.recv_timeout(HEARTBEAT_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
            if read_json_key::<NodeRestartRequest>(&*metadata, UPGRADE_REQUEST_KEY).is_some() {
                let _another_follows = overwrite_json_key(
                    &*metadata,
                    &heartbeat_key(node),
                    &fresh_progress_mark(program::run_id()),
                );
            }
        }
    };
    let _works_without = std::thread::Builder::new().name("redoubt-upgrade".into()).spawn(beat);
    work()
}

fn read_json_key<T: DeserializeOwned>(metadata: &dyn MetadataStore, key: &str) -> Option<T> {
    serde_json::from_slice(&metadata.read(key).ok()??.value).ok()
}

fn overwrite_json_key(metadata: &dyn MetadataStore, key: &str, value: &impl Serialize) -> Result<u64> {
    let revision = metadata.read(key)?.map(|stored| stored.revision);
    Ok(metadata.compare_and_set(key, revision, &serde_json::to_vec(value)?)?)
}

/// Starts the thread with which a storage node replies to upgrade requests. On a restart request, it sets the returned
/// flag and signals the process to stop.
pub(crate) fn watch_upgrade_requests(metadata: Arc<dyn MetadataStore>, node: u16) -> Result<Arc<AtomicBool>> {
    let (run, is_upgraded) = (program::run_id(), Arc::new(AtomicBool::new(false)));
    let (flag, mut answered) = (is_upgraded.clone(), None::<(u64, Instant)>);
    let watch = move || {
        loop {
            let request = read_json_key::<NodeRestartRequest>(&*metadata, UPGRADE_REQUEST_KEY);
            match request {
                Some(NodeRestartRequest { restart, .. }) if restart == Some(run) => {
                    flag.store(true, Ordering::SeqCst);
                    return signals::request_stop();
                }
                Some(NodeRestartRequest { upgrade, .. })
                    if answered.is_none_or(|(last, _)| last != upgrade) =>
                {
                    let version = with_heartbeat(metadata.clone(), node, check_installed_binary);
                    let reply =
                        NodeUpgradeReply { upgrade, run, version: version.map_err(RemoteError::from) };
                    answered = overwrite_json_key(&*metadata, &reply_key(node), &reply)
                        .ok()
                        .map(|_| (upgrade, Instant::now()));
                }
                _ => {}
            }
            // A command that is killed leaves its request in the store.
            let is_under_way =
                request.is_some() && answered.is_some_and(|(_, at)| at.elapsed() < STALL_TIMEOUT);
            std::thread::park_timeout(if is_under_way { 5 * POLL_INTERVAL } else { IDLE_POLL_INTERVAL });
        }
    };
    std::thread::Builder::new().name("redoubt-upgrade".into()).spawn(watch).map_err(Error::ThreadSpawn)?;
    Ok(is_upgraded)
}

/// An upgrade request that `ctl upgrade` has published to the storage nodes through the metadata store. Dropping it
/// withdraws the request.
pub(super) struct NodeUpgrade {
    metadata: Arc<dyn MetadataStore>,
    upgrade_id: u64,
    request_revision: u64,
}

impl NodeUpgrade {
    pub(super) fn begin(metadata: Arc<dyn MetadataStore>) -> Result<Self> {
        let upgrade_id = getrandom::u64()?;
        let request_revision = overwrite_json_key(
            &*metadata,
            UPGRADE_REQUEST_KEY,
            &NodeRestartRequest { upgrade: upgrade_id, restart: None },
        )?;
        Ok(Self { metadata, upgrade_id, request_revision })
    }

    pub(super) fn read_reply(&self, node: u16) -> Option<NodeUpgradeReply> {
        read_json_key::<NodeUpgradeReply>(&*self.metadata, &reply_key(node))
            .filter(|reply| reply.upgrade == self.upgrade_id)
    }

    pub(super) fn read_heartbeat(&self, node: u16) -> Option<ProgressMark> {
        read_json_key(&*self.metadata, &heartbeat_key(node))
    }

    pub(super) fn request_restart(&mut self, run: u64) -> Result<()> {
        let request =
            serde_json::to_vec(&NodeRestartRequest { upgrade: self.upgrade_id, restart: Some(run) })?;
        self.request_revision =
            match self.metadata.compare_and_set(UPGRADE_REQUEST_KEY, Some(self.request_revision), &request) {
                Err(MetadataError::Conflict) => {
                    return Err("another upgrade has started; stopping this one".into());
                }
                outcome => outcome?,
            };
        Ok(())
    }
}

impl Drop for NodeUpgrade {
    fn drop(&mut self) {
        let _harmless_if_left =
            self.metadata.compare_and_set(UPGRADE_REQUEST_KEY, Some(self.request_revision), b"null");
    }
}

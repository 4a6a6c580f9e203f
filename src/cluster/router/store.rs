//! Runs the router's calls to the metadata store on separate threads, because they may block for seconds.

use super::events::{Event, EventSender};
use super::peers::Peers;
use super::roles::RequestedRoleChange;
use crate::datadir::joining::Machine;
use crate::datadir::metadata;
use crate::error::Result;
use redoubt_client::{MetadataStore, SegmentPlacement};
use redoubt_protocol::{ElectionRecord, ElectionRequest, WriterAppointment};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

const ELECTION_KEY: &str = "instances/election";
/// The metadata store key for the list of addresses at which the routers accept requests from each other.
const ROUTERS_KEY: &str = "instances/routers";
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(1);

pub(super) enum StoreJob {
    Election(ElectionRequest),
    /// Checks that the store is writable before a role change. See [`Event::StoreWritabilityChecked`].
    CheckWritable(u64, RequestedRoleChange),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "WriterAppointment")]
pub(super) struct AppointmentJson {
    term: u64,
    #[serde(rename = "writer")]
    writer_run_id: Option<u64>,
    #[serde(rename = "router")]
    router_id: u16,
}

#[derive(Default, Serialize, Deserialize)]
struct ElectionRecordJson {
    #[serde(with = "AppointmentJson")]
    appointment: WriterAppointment,
    is_challenged: bool,
}

struct Store {
    metadata: Arc<dyn MetadataStore>,
    /// This machine's details as a cluster member. Set only while a new multi-machine cluster has too few storage nodes
    /// to create a volume; election requests fail during that time.
    member_awaiting_nodes: Option<Machine>,
}

/// Starts a thread that runs jobs in order until the returned sender is dropped.
pub(super) fn spawn(
    metadata: Arc<dyn MetadataStore>,
    machine: Option<Machine>,
    events: EventSender,
) -> io::Result<mpsc::Sender<StoreJob>> {
    let ((sender, jobs), mut store) = (mpsc::channel(), Store { metadata, member_awaiting_nodes: machine });
    thread::Builder::new().name("redoubt-election".into()).spawn(move || {
        for job in jobs {
            events.send(match job {
                StoreJob::Election(request) => Event::StoreResponse(store.execute(request)),
                StoreJob::CheckWritable(key, change) => {
                    Event::StoreWritabilityChecked(key, change, metadata::check_writable(&*store.metadata))
                }
            });
        }
    })?;
    Ok(sender)
}

impl Store {
    fn execute(&mut self, request: ElectionRequest) -> Result<Option<(u64, ElectionRecord)>> {
        if let Some(machine) = &self.member_awaiting_nodes
            && let Some(nodes) = machine.read_registry(&*self.metadata)?.describe_missing_nodes()
            && !SegmentPlacement::volume_exists(&*self.metadata)?
        {
            return Err(format!("the volume needs {nodes}").into());
        }
        self.member_awaiting_nodes = None;
        match request {
            ElectionRequest::Read => Ok(self.metadata.read(ELECTION_KEY)?.map(|stored| {
                // A damaged record is overwritten, just like a lost one.
                let ElectionRecordJson { appointment, is_challenged } =
                    serde_json::from_slice(&stored.value).unwrap_or_default();
                (stored.revision, ElectionRecord { appointment, is_writer_suspected_dead: is_challenged })
            })),
            ElectionRequest::Write(
                expected,
                record @ ElectionRecord { appointment, is_writer_suspected_dead: is_challenged },
            ) => {
                let value = serde_json::to_vec(&ElectionRecordJson { appointment, is_challenged })?;
                Ok(Some((self.metadata.compare_and_set(ELECTION_KEY, expected, &value)?, record)))
            }
        }
    }
}

/// Starts a thread that keeps this router's address in the metadata store, and adds the other routers as peers, for as
/// long as the router runs.
pub(super) fn start_router_registration(
    metadata: Arc<dyn MetadataStore>,
    id: u16,
    peers: &Arc<Peers>,
) -> io::Result<()> {
    let peers = Arc::downgrade(peers);
    let run = move || {
        // Errors are ignored here, because the election already reports a failing store.
        while peers.upgrade().map(|peers| register(&*metadata, id, &peers)).is_some() {
            thread::park_timeout(REGISTRATION_INTERVAL);
        }
    };
    thread::Builder::new().name("redoubt-routers".into()).spawn(run).map(drop)
}

/// Returns the revision of the router list, and the address of each router.
pub(super) fn read_router_addresses(
    metadata: &dyn MetadataStore,
) -> Result<(Option<u64>, BTreeMap<u16, SocketAddr>)> {
    let (revision, value) = metadata.read(ROUTERS_KEY)?.map(|stored| (stored.revision, stored.value)).unzip();
    Ok((revision, serde_json::from_slice(&value.unwrap_or_default()).unwrap_or_default()))
}

fn register(metadata: &dyn MetadataStore, id: u16, peers: &Arc<Peers>) -> Result<()> {
    let (revision, mut routers) = read_router_addresses(metadata)?;
    routers.values().for_each(|address| peers.add_peer(*address));
    if routers.insert(id, peers.address) != Some(peers.address) {
        metadata.compare_and_set(ROUTERS_KEY, revision, &serde_json::to_vec(&routers)?)?;
    }
    Ok(())
}

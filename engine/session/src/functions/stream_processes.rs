//! The rows of `pg_stat_activity` for the streams between instances. PostgreSQL has a process for each end of a stream
//! and one for replay, and monitors look for them.

use crate::cluster::{ClusterStatus, Member, ReplayHold, Role};
use crate::instance::SESSION_PROCESS_ID_LIMIT;
use std::net::IpAddr;

const STARTUP_PROCESS_ID: i32 = SESSION_PROCESS_ID_LIMIT.cast_signed();
/// The process ID under which a reader's end of its stream is shown.
pub(super) const WAL_RECEIVER_PROCESS_ID: i32 = STARTUP_PROCESS_ID + 1;

/// What PostgreSQL would show about one of these processes.
pub(super) struct StreamProcess {
    pub(super) pid: i32,
    pub(super) backend_type: &'static str,
    pub(super) application_name: String,
    pub(super) state: Option<&'static str>,
    pub(super) wait_event: (&'static str, &'static str),
    pub(super) started_us: Option<i64>,
    pub(super) client_address: Option<IpAddr>,
    pub(super) xmin: Option<u64>,
}

impl StreamProcess {
    fn new(pid: i32, backend_type: &'static str, wait_event: (&'static str, &'static str)) -> Self {
        Self {
            pid,
            backend_type,
            application_name: String::new(),
            state: None,
            wait_event,
            started_us: None,
            client_address: None,
            xmin: None,
        }
    }
}

/// Returns the process ID under which the writer's end of the stream to `reader` is shown.
pub(super) fn wal_sender_process_id(reader: &Member) -> i32 {
    WAL_RECEIVER_PROCESS_ID + 1 + i32::from(reader.id)
}

/// Returns the processes of the instance whose status this is.
pub(super) fn stream_processes(status: &ClusterStatus) -> Vec<StreamProcess> {
    let mut processes = Vec::new();
    if status.local_member.role == Role::Reader {
        let wait_event = match status.local_member.replay_hold {
            Some(ReplayHold::Paused) => ("IPC", "RecoveryPause"),
            Some(ReplayHold::Conflict) => ("Lock", "relation"),
            None => ("Activity", "RecoveryWalStream"),
        };
        processes.push(StreamProcess::new(STARTUP_PROCESS_ID, "startup", wait_event));
    }
    if status.receiver.is_some() {
        let wait_event = ("Activity", "WalReceiverMain");
        processes.push(StreamProcess::new(WAL_RECEIVER_PROCESS_ID, "walreceiver", wait_event));
    }
    for reader in &status.members {
        let Some(sender) = status.wal_senders.get(&reader.run) else { continue };
        processes.push(StreamProcess {
            application_name: reader.name(),
            state: Some("active"),
            started_us: Some(sender.started_us),
            client_address: reader.address,
            xmin: (sender.applied_lsn > 0).then_some(sender.xmin),
            ..StreamProcess::new(wal_sender_process_id(reader), "walsender", ("Activity", "WalSenderMain"))
        });
    }
    processes
}

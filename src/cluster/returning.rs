//! Returns the sessions of the reader address and of custom endpoints from the writer to readers. The writer chooses a
//! reader for each, and that reader answers whether it can take it. `wire/src/handover/returning.rs` is the
//! connection's part.

use super::link::Request;
use super::router_client::to_memory_file;
use super::state::InstanceState;
use super::stream;
use crate::error::Result;
use redoubt_page::Lsn;
use redoubt_session::cluster::{Cluster as _, Member, Role, WaitCondition};
use redoubt_session::{MovedSession, Session};
use redoubt_wire::{ReadAddress, SessionCourier};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often the writer looks for sessions that belong on a reader.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a reader waits until it has replayed what an offered session has seen.
const REPLAY_TIMEOUT: Duration = Duration::from_millis(500);
/// How long either end of an offer waits for the other.
const OFFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a reader waits for a session that it has accepted, before it answers the next offer.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(1);

struct RouterCourier(Arc<InstanceState>);

impl SessionCourier for RouterCourier {
    fn offer(&self, reader: u64, lsn: Lsn, session: &[u8]) -> io::Result<()> {
        let (mut ours, theirs) = UnixStream::pair()?;
        set_timeouts(&ours)?;
        self.0.router_link.send(&Request::OfferSession { reader }, &[theirs.into()])?;
        ours.write_all(&stream::encode(&lsn.get(), session))?;
        let (refusal, _) = stream::read::<Option<String>>(&mut ours)?;
        refusal.map_or(Ok(()), |reason| Err(io::Error::other(reason)))
    }

    fn send(&self, reader: u64, socket: OwnedFd, connection: &[u8]) -> io::Result<()> {
        self.0.router_link.send(&Request::ReturnSession { reader }, &[socket, to_memory_file(connection)?])
    }
}

/// Starts the writer's thread that chooses readers for its sessions.
pub(super) fn start(state: &Arc<InstanceState>) {
    let courier: Arc<dyn SessionCourier> = Arc::new(RouterCourier(state.clone()));
    let writer = state.clone();
    state.spawn_essential_thread("redoubt-return", move || {
        let mut turn = 0_usize;
        while !writer.is_stopping.load(Ordering::SeqCst) {
            let readers = Vec::from_iter(writer.status().members.into_iter().filter(is_suitable));
            if let Some((_, host)) = writer.server.get().filter(|_| !readers.is_empty()) {
                host.send_sessions_to_readers(&courier, |address| {
                    let choices = destinations(address, writer.join_response.id, &readers);
                    let chosen = choices[turn.checked_rem(choices.len())?];
                    turn += 1;
                    Some(chosen)
                });
            }
            std::thread::park_timeout(CHECK_INTERVAL);
        }
        Ok(())
    });
}

/// Whether a reader would replay an offered session's LSN in time. The session's client waits during an offer.
fn is_suitable(member: &Member) -> bool {
    member.role == Role::Reader
        && member.replay_hold.is_none()
        && Duration::from_micros(member.effective_lag_us()) <= REPLAY_TIMEOUT / 2
}

/// Returns the run IDs of the readers to which a session on the writer may go. A session stays if its custom endpoint
/// has led it to the writer, and still would: its client may be writing.
fn destinations(address: &ReadAddress, writer: u16, readers: &[Member]) -> Vec<u64> {
    let listed = address.instances.as_ref();
    if address.began_on_writer && listed.is_some_and(|listed| listed.contains(&writer)) {
        return Vec::new();
    }
    let wanted = readers
        .iter()
        .filter(|reader| reader.id != writer && listed.is_none_or(|listed| listed.contains(&reader.id)));
    wanted.map(|reader| reader.run).collect()
}

/// Answers one offer on a reader.
pub(super) fn answer_offer(state: &InstanceState, mut socket: UnixStream) -> Result<()> {
    let (instance, _) = state.server.get().ok_or("this instance is starting")?;
    set_timeouts(&socket)?;
    let (lsn, json) = stream::read::<u64>(&mut socket)?;
    let session: MovedSession = serde_json::from_slice(&json)?;
    let pid = session.process_id();
    // The kernel assigns the lowest free descriptor, so the session's socket would get no lower one.
    let refusal = if socket.as_raw_fd() as u64 >= redoubt_wire::unreserved_descriptor_count() {
        Some("too many connections for the limit on open files".to_owned())
    } else if state.wait(WaitCondition::Visible(Lsn::new(lsn)), REPLAY_TIMEOUT) {
        Session::check_can_resume(instance, session).err().map(|error| error.message().to_owned())
    } else {
        Some("the reader has not replayed what the session has seen".to_owned())
    };
    socket.write_all(&stream::encode(&refusal, &[]))?;
    // The next answer has to count this session against the limits on connections.
    if refusal.is_none() {
        instance.wait_for_session(pid, ARRIVAL_TIMEOUT);
    }
    Ok(())
}

fn set_timeouts(socket: &UnixStream) -> io::Result<()> {
    socket.set_read_timeout(Some(OFFER_TIMEOUT))?;
    socket.set_write_timeout(Some(OFFER_TIMEOUT))
}

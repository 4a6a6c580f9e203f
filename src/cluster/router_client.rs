//! The instance's end of its link to the router: sends heartbeats, and dispatches the router's messages to the threads
//! that handle them.

use super::addresses::RoutingTarget;
use super::feed::{EventChannel, LogStreamerEvent};
use super::link::{Request, RouterMessage};
use super::state::{InstanceState, RestartReason};
use crate::error::Result;
use redoubt_wire::{ForwardedClient, SecretBytes};
use std::io::{self, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// How long a failed instance may take to end its sessions. Some may be waiting for unresponsive storage.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);

/// The role that the instance is to take next.
pub(super) enum RoleAssignment {
    Reader(Arc<UnixStream>),
    Writer(WriterAssignment),
}

/// An instance's appointment as the writer. It holds the readers listed in [`RouterMessage::Lead`], and the event
/// channel of the thread that streams the log to those readers.
pub(super) struct WriterAssignment {
    pub(super) reader_run_ids: Vec<u64>,
    pub(super) events: EventChannel,
}

/// A client that the router has handed to this instance: the contents of a [`RouterMessage::Client`] and its
/// attached files.
struct IncomingClient {
    socket: OwnedFd,
    session: Option<SecretBytes>,
    target: Option<RoutingTarget>,
    forwarded: ForwardedClient,
    proxy_router_id: Option<u16>,
}

/// Starts the threads that send heartbeats and handle the router's messages. Returns the channel of role assignments,
/// which closes when the link does.
pub(super) fn start(state: &Arc<InstanceState>) -> mpsc::Receiver<RoleAssignment> {
    let ((assign, assignments), (admit, clients)) = (mpsc::channel(), mpsc::channel());
    let (beating, admitting, listening) = (state.clone(), state.clone(), state.clone());
    state.spawn_essential_thread("redoubt-lease", move || {
        let mut failed_for = Duration::ZERO;
        while failed_for < SHUTDOWN_TIMEOUT {
            if matches!(*beating.restart_reason.borrow(), Some(RestartReason::Failed(_))) {
                failed_for += beating.heartbeat_interval();
            } else {
                beating.send_heartbeat();
            }
            std::thread::park_timeout(beating.heartbeat_interval());
        }
        tracing::error!(reason = ?*beating.restart_reason.borrow(), "this instance has failed and did not start again in time");
        std::process::exit(1)
    });
    state.spawn_essential_thread("redoubt-clients", move || {
        clients.into_iter().for_each(|client| accept_client(&admitting, client));
        Ok(())
    });
    let (offer, offers) = mpsc::channel();
    let answering = state.clone();
    state.spawn_essential_thread("redoubt-offers", move || {
        for error in
            offers.into_iter().filter_map(|socket| super::returning::answer_offer(&answering, socket).err())
        {
            tracing::debug!(%error, "the offer of a session was not answered");
        }
        Ok(())
    });
    state.spawn_essential_thread("redoubt-orders", move || {
        dispatch_messages(&listening, &assign, &admit, &offer)
    });
    assignments
}

fn dispatch_messages(
    state: &Arc<InstanceState>,
    assign: &mpsc::Sender<RoleAssignment>,
    admit: &mpsc::Sender<IncomingClient>,
    offer: &mpsc::Sender<UnixStream>,
) -> Result<()> {
    let (feed, events) = mpsc::channel();
    let mut events = Some((feed.clone(), events));
    let mut followed = CurrentReplicationStream(None);
    // A channel's receiver is gone only when the instance is shutting down.
    loop {
        let (order, mut files) = state.router_link.receive().map_err(|_| "the router has closed its link")?;
        let mut stream = || files.pop().map(UnixStream::from).ok_or("a stream could not be received");
        let instance = state.server.get().map(|(instance, _)| instance);
        match order {
            RouterMessage::Renewed { sent_ms, fenced_epoch } => {
                state.fenced_epoch.store(fenced_epoch, Ordering::Release);
                state.lease_renewed_ms.store(sent_ms, Ordering::Release);
            }
            RouterMessage::Members(members) => state.update_members(members),
            RouterMessage::Lead { readers: reader_run_ids } => {
                followed.switch_to(None);
                let events = events.take().ok_or("this instance was appointed writer twice")?;
                drop(assign.send(RoleAssignment::Writer(WriterAssignment { reader_run_ids, events })));
            }
            RouterMessage::Follow => {
                let stream = Arc::new(stream()?);
                followed.switch_to(Some(stream.clone()));
                drop(assign.send(RoleAssignment::Reader(stream)));
            }
            RouterMessage::Feed { reader } => {
                drop(feed.send(LogStreamerEvent::ReaderConnected(reader, stream()?)))
            }
            RouterMessage::Release { reader } => {
                drop(feed.send(LogStreamerEvent::ExpectedReaderGone(reader)))
            }
            RouterMessage::Tasks => instance
                .zip(stream().ok())
                .into_iter()
                .for_each(|(instance, socket)| instance.run_query_fragments(socket)),
            RouterMessage::Warm => {
                stream().into_iter().for_each(|asker| super::cache_warming::handle_warm_request(state, asker))
            }
            RouterMessage::OfferSession => drop(stream().map(|socket| offer.send(socket))),
            RouterMessage::StepDown => state.request_restart(RestartReason::StepDown),
            RouterMessage::Offer => state.send_to_router(&Request::Ready),
            RouterMessage::Client { ends: addresses, router: proxy_router_id, is_owner, target } => {
                let forwarded = ForwardedClient { addresses, is_owner };
                if let Some((socket, session)) = take_client_files(files) {
                    drop(admit.send(IncomingClient { socket, session, target, forwarded, proxy_router_id }));
                }
            }
            RouterMessage::Drain { router } => drain_connections(state, router),
            RouterMessage::Cancel { pid, secret } => {
                instance.into_iter().for_each(|instance| instance.cancel_local_statement(pid, secret))
            }
            // Only request the reload: the instance may still be starting, and a reload may block on the metadata
            // store, which lease renewals must not.
            RouterMessage::Reload => crate::signals::request_reload(),
            RouterMessage::Refused(reason) => tracing::warn!(%reason, "the router has refused a promotion"),
            RouterMessage::Admitted(_)
            | RouterMessage::Promoted(_)
            | RouterMessage::Dialed { .. }
            | RouterMessage::Waking => {}
        }
    }
}

/// The current replication stream. Replacing it shuts down the previous one, because a deposed writer may never close
/// it.
struct CurrentReplicationStream(Option<Arc<UnixStream>>);

impl CurrentReplicationStream {
    fn switch_to(&mut self, next: Option<Arc<UnixStream>>) {
        let _closed_already =
            std::mem::replace(&mut self.0, next).map(|stream| stream.shutdown(Shutdown::Both));
    }
}

impl Drop for CurrentReplicationStream {
    fn drop(&mut self) {
        self.switch_to(None);
    }
}

fn drain_connections(state: &InstanceState, router: Option<u16>) {
    let is_any_left = state.server.get().is_some_and(|(_, host)| host.drain(router));
    if router.is_none() && !is_any_left {
        state.send_to_router(&Request::Drained);
    }
}

/// Returns a client's socket and serialised session. The session's file is closed at once, because all sessions of the
/// previous writer may be queued for [`accept_client`].
fn take_client_files(files: Vec<OwnedFd>) -> Option<(OwnedFd, Option<SecretBytes>)> {
    let mut files = files.into_iter();
    let socket = files.next()?;
    let session = files.next().map(read_and_zero_file).transpose();
    Some((
        socket,
        session.inspect_err(|error| tracing::warn!(%error, "a moving session could not be read")).ok()?,
    ))
}

fn accept_client(
    state: &InstanceState,
    IncomingClient { socket, session, target, forwarded, proxy_router_id }: IncomingClient,
) {
    let Some((_, host)) = state.server.get() else { return };
    let is_writer = state.writer_volume.get().is_some();
    let host =
        host.with_route(proxy_router_id, target.and_then(|target| target.into_read_address(is_writer)));
    let Some(session) = session else { return host.serve_accepted_socket(Ok(socket), forwarded) };
    if let Err(error) = host.resume_session(socket, &session) {
        tracing::warn!(%error, "could not resume a session from another instance");
    }
}

/// Hands a session to the router, to be delivered to the next writer.
pub(super) fn hand_over_session(state: &InstanceState, socket: OwnedFd, session: &[u8]) -> io::Result<()> {
    state.router_link.send(&Request::Session, &[socket, to_memory_file(session)?])
}

/// Writes a serialised session to an in-memory file, because it may not fit in a packet.
pub(crate) fn to_memory_file(session: &[u8]) -> io::Result<OwnedFd> {
    let mut file = std::fs::File::from(rustix::fs::memfd_create("session", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(session)?;
    Ok(file.into())
}

/// Reads a serialised session from its in-memory file and then zeroes the file, so that the keys in it can be neither
/// recovered nor reused.
pub(crate) fn read_and_zero_file(file: OwnedFd) -> io::Result<SecretBytes> {
    let file = std::fs::File::from(file);
    let mut session = SecretBytes::from(vec![0; file.metadata()?.len() as usize]);
    file.read_exact_at(&mut session, 0)?;
    file.write_all_at(&vec![0; session.len()], 0).map(|()| session)
}

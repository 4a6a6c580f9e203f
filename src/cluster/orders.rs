//! The instance's end of its link to the router: sends heartbeats, and dispatches the router's messages to the threads
//! that handle them.

use super::feed::{Event, Events};
use super::link::{Order, Request};
use super::state::{End, State};
use crate::error::Result;
use redoubt_wire::{Ends, SecretBytes};
use std::io::{self, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// How long a failed instance may take to end its sessions. Some may be waiting for unresponsive storage.
const ENDING: Duration = Duration::from_secs(25);

/// The role that the instance is to take next.
pub(super) enum Assignment {
    Follow(Arc<UnixStream>),
    Lead(Lead),
}

/// The contents of [`RouterMessage::Lead`], and the channel of the feed's events from then on.
pub(super) struct Lead {
    pub(super) readers: Vec<u64>,
    pub(super) events: Events,
}

/// A [`RouterMessage::Client`] together with its attached files.
struct Client {
    files: Vec<OwnedFd>,
    ends: Option<Ends>,
    router: Option<u16>,
}

/// Starts the threads that send heartbeats and handle the router's messages. Returns the channel of role assignments,
/// which closes when the link does.
pub(super) fn obey(state: &Arc<State>) -> mpsc::Receiver<Assignment> {
    let ((assign, assignments), (admit, clients)) = (mpsc::channel(), mpsc::channel());
    let (beating, admitting, listening) = (state.clone(), state.clone(), state.clone());
    state.spawn("redoubt-lease", move || {
        let mut failed_for = Duration::ZERO;
        while failed_for < ENDING {
            if matches!(*beating.end.borrow(), Some(End::Failed(_))) {
                failed_for += beating.heartbeat_interval();
            } else {
                beating.heartbeat();
            }
            std::thread::park_timeout(beating.heartbeat_interval());
        }
        tracing::error!(reason = ?*beating.end.borrow(), "this instance has failed and did not start again in time");
        std::process::exit(1)
    });
    state.spawn("redoubt-clients", move || {
        clients.into_iter().for_each(|client| take_client(&admitting, client));
        Ok(())
    });
    state.spawn("redoubt-orders", move || listen(&listening, &assign, &admit));
    assignments
}

fn listen(state: &Arc<State>, assign: &mpsc::Sender<Assignment>, admit: &mpsc::Sender<Client>) -> Result<()> {
    let (feed, events) = mpsc::channel();
    let mut events = Some((feed.clone(), events));
    let mut followed = Followed(None);
    // A channel's receiver is gone only when the instance is shutting down.
    loop {
        let (order, mut files) = state.link.receive().map_err(|_| "the router has closed its link")?;
        let mut stream = || files.pop().map(UnixStream::from).ok_or("a stream could not be received");
        let instance = state.server.get().map(|(instance, _)| instance);
        match order {
            Order::Renewed { sent_ms, fenced_epoch } => {
                state.fenced_epoch.store(fenced_epoch, Ordering::Release);
                state.renewed_ms.store(sent_ms, Ordering::Release);
            }
            Order::Members(members) => state.note_members(members),
            Order::Lead { readers } => {
                followed.change(None);
                let events = events.take().ok_or("it was appointed twice")?;
                drop(assign.send(Assignment::Lead(Lead { readers, events })));
            }
            Order::Follow => {
                let stream = Arc::new(stream()?);
                followed.change(Some(stream.clone()));
                drop(assign.send(Assignment::Follow(stream)));
            }
            Order::Feed { reader } => drop(feed.send(Event::Connected(reader, stream()?))),
            Order::Release { reader } => drop(feed.send(Event::Released(reader))),
            Order::Tasks => instance
                .zip(stream().ok())
                .into_iter()
                .for_each(|(instance, socket)| instance.run_tasks(socket)),
            Order::Warm => stream().into_iter().for_each(|asker| super::warming::obey(state, asker)),
            Order::StepDown => state.finish(End::StepDown),
            Order::Offer => state.tell_router(&Request::Ready),
            Order::Client { ends, router } => drop(admit.send(Client { files, ends, router })),
            Order::Drain { router } => drain(state, router),
            Order::Cancel { pid, secret } => {
                instance.into_iter().for_each(|instance| instance.cancel_here(pid, secret))
            }
            // Only request the reload: the instance may still be starting, and a reload may block on the metadata
            // store, which lease renewals must not.
            Order::Reload => crate::signals::request_reload(),
            Order::Refused(reason) => tracing::warn!(%reason, "the router has refused a promotion"),
            Order::Admitted(_) | Order::Promoted(_) | Order::Dialed { .. } | Order::Waking => {}
        }
    }
}

/// The current replication stream. Replacing it shuts down the previous one, because a deposed writer may never close
/// it.
struct Followed(Option<Arc<UnixStream>>);

impl Followed {
    fn change(&mut self, next: Option<Arc<UnixStream>>) {
        let _closed_already =
            std::mem::replace(&mut self.0, next).map(|stream| stream.shutdown(Shutdown::Both));
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        self.change(None);
    }
}

fn drain(state: &State, router: Option<u16>) {
    let is_any_left = state.server.get().is_some_and(|(_, host)| host.drain(router));
    if router.is_none() && !is_any_left {
        state.tell_router(&Request::Drained);
    }
}

fn take_client(state: &State, Client { files, ends, router }: Client) {
    let mut files = files.into_iter();
    let (Some((_, host)), Some(socket)) = (state.server.get(), files.next()) else { return };
    let host = host.through(router);
    let Some(file) = files.next() else { return host.receive(Ok(socket), ends) };
    if let Err(error) = take_contents(file).and_then(|session| host.resume(socket, &session)) {
        tracing::warn!(%error, "a session of the writer before could not be continued");
    }
}

/// Hands a session to the router, to be delivered to the next writer.
pub(super) fn give_client(state: &State, socket: OwnedFd, session: &[u8]) -> io::Result<()> {
    state.link.send(&Request::Session, &[socket, file_of(session)?])
}

/// Writes a serialised session to an in-memory file, because it may not fit in a packet.
pub(crate) fn file_of(session: &[u8]) -> io::Result<OwnedFd> {
    let mut file = std::fs::File::from(rustix::fs::memfd_create("session", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(session)?;
    Ok(file.into())
}

pub(crate) fn contents_of(file: &OwnedFd) -> io::Result<SecretBytes> {
    let file = std::fs::File::from(file.try_clone()?);
    let mut session = SecretBytes::from(vec![0; file.metadata()?.len() as usize]);
    file.read_exact_at(&mut session, 0).map(|()| session)
}

/// Reads the file for the last time and zeroes it, so that the keys in it can be neither recovered nor reused.
pub(crate) fn take_contents(file: OwnedFd) -> io::Result<SecretBytes> {
    let session = contents_of(&file)?;
    std::fs::File::from(file).write_all_at(&vec![0; session.len()], 0).map(|()| session)
}

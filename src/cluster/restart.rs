//! Re-executes the process without disconnecting its clients.
//!
//! The client sockets and a serialised description of them survive `exec` as unread messages on a Unix socket, which
//! becomes the new program's standard input. New clients wait in the listeners' backlog in the meantime.

use super::router_client::{read_and_zero_file, to_memory_file};
use crate::datadir::requests::{self, RequestConnection};
use crate::error::Result;
use crate::{program, signals};
use redoubt_session::settings::Parameter;
use redoubt_wire::{
    ConnectionHost, HandedOverSessions, HandoverManifest, HandoverReport, Listeners, SecretBytes,
};
use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The number of file descriptors sent in one packet. Linux allows at most 253.
const FDS_PER_PACKET: usize = 250;
/// The socket on which a restarted server without a router reports what happened to its sessions.
const SESSION_REPORT_SOCKET: &str = "sessions";

/// The sessions inherited from before the `exec`.
#[derive(Default)]
pub(crate) struct InheritedSessions {
    sessions: Vec<(OwnedFd, SecretBytes)>,
    manifest: Option<HandoverManifest>,
    report: Arc<OnceLock<Option<HandoverReport>>>,
}

/// Inherited sessions whose advisory locks have been reserved, ready to be resumed.
pub(crate) struct SessionsAwaitingResume(InheritedSessions, ConnectionHost);

/// The open files that are passed across `exec`.
#[derive(Default)]
pub(crate) struct HandoverFiles(Vec<Option<OwnedFd>>);

/// The index of one of the [`HandoverFiles`]. It stands for that file in the serialised state that is passed across
/// `exec`.
#[derive(Serialize, Deserialize)]
pub(crate) struct HandoverFileIndex(usize);

impl HandoverFiles {
    pub(crate) fn add(&mut self, file: impl Into<OwnedFd>) -> HandoverFileIndex {
        self.0.push(Some(file.into()));
        HandoverFileIndex(self.0.len() - 1)
    }

    pub(crate) fn add_all(&mut self, files: impl IntoIterator<Item = OwnedFd>) -> Vec<HandoverFileIndex> {
        files.into_iter().map(|file| self.add(file)).collect()
    }

    pub(crate) fn take(&mut self, number: &HandoverFileIndex) -> Result<OwnedFd> {
        Ok(self
            .0
            .get_mut(number.0)
            .and_then(Option::take)
            .ok_or("a file from before the restart was not handed over")?)
    }

    pub(crate) fn take_all(&mut self, numbers: &[HandoverFileIndex]) -> Result<Vec<OwnedFd>> {
        numbers.iter().map(|number| self.take(number)).collect()
    }

    /// Re-executes the program, passing it these files and `description`. Returns only on failure.
    pub(crate) fn re_exec(self, description: impl Serialize) -> Result<()> {
        let mut json = SecretBytes::default();
        serde_json::to_writer(&mut json, &description)?;
        let head = [signals::original_stdin()?, to_memory_file(&json)?];
        // `exec` runs no destructors, so drop the secrets now.
        drop((json, description));
        program::re_exec_with_stdin(send_files(head.iter().chain(self.0.iter().flatten()))?.into())
    }

    /// Receives the serialised state and the file descriptors passed across `exec`, if there are any.
    pub(crate) fn inherit<T: DeserializeOwned>() -> Result<Option<(T, Self)>> {
        if !program::is_restarted() || net::sockopt::socket_type(io::stdin()) != Ok(SocketType::SEQPACKET) {
            return Ok(None);
        }
        let mut files = receive_files(io::stdin())?.into_iter();
        let (Some(input), Some(description)) = (files.next(), files.next()) else { return Ok(None) };
        signals::set_original_stdin(input);
        Ok(Some((
            serde_json::from_slice(&read_and_zero_file(description)?)?,
            Self(files.map(Some).collect()),
        )))
    }
}

/// The listeners and sessions that a server without a router passes across `exec`.
#[derive(Serialize, Deserialize)]
struct ClientHandover {
    listeners: Vec<HandoverFileIndex>,
    sessions: Vec<(HandoverFileIndex, SecretBytes)>,
    manifest: HandoverManifest,
}

/// Re-executes a server without a router, keeping its listeners and sessions. Returns only on failure.
pub(crate) fn re_exec_with_clients(
    listeners: Vec<OwnedFd>,
    HandedOverSessions { sessions, manifest }: HandedOverSessions,
) -> Result<()> {
    let mut files = HandoverFiles::default();
    let sessions = sessions.into_iter().map(|(socket, session)| (files.add(socket), session)).collect();
    let listeners = files.add_all(listeners);
    files.re_exec(ClientHandover { listeners, sessions, manifest })
}

/// Receives the listeners and sessions passed by [`re_exec_with_clients`]. Must be called before any port is bound.
pub(crate) fn inherit_listeners_and_sessions(home: &Path) -> Result<InheritedSessions> {
    let Some((ClientHandover { listeners, sessions, manifest }, mut files)) = HandoverFiles::inherit()?
    else {
        return Ok(InheritedSessions::default());
    };
    Listeners::inherit_sockets(files.take_all(&listeners)?);
    let sessions = sessions.into_iter().map(|(socket, session)| Ok((files.take(&socket)?, session)));
    let inherited = InheritedSessions {
        sessions: sessions.collect::<Result<_>>()?,
        manifest: Some(manifest),
        report: Arc::default(),
    };
    let report = inherited.report.clone();
    if let Err(error) = requests::serve(home, SESSION_REPORT_SOCKET, move |(), call: RequestConnection| {
        call.respond(Ok(report.wait()))
    }) {
        tracing::warn!(%error, "could not open the command socket: ctl upgrade will not report on sessions");
    }
    Ok(inherited)
}

impl InheritedSessions {
    /// Reserves the sessions' advisory locks. Must be called before any statement runs, including those of scheduled
    /// jobs.
    pub(crate) fn reserve_advisory_locks(self, host: &ConnectionHost) -> SessionsAwaitingResume {
        self.manifest.iter().for_each(|manifest| host.reserve_for_incoming_sessions(manifest));
        SessionsAwaitingResume(self, host.clone())
    }
}

impl SessionsAwaitingResume {
    /// Resumes the sessions, and closes the inherited listeners that were not reused.
    pub(crate) fn resume(self) {
        let Self(InheritedSessions { sessions, manifest, report }, host) = self;
        Listeners::inherit_sockets(Vec::new());
        for error in
            sessions.into_iter().filter_map(|(socket, session)| host.resume_session(socket, &session).err())
        {
            tracing::warn!(%error, "could not resume a session after the restart");
        }
        report.get_or_init(|| host.wait_for_sessions(&manifest?, Duration::ZERO));
    }
}

/// Fetches a restarted server's report on which sessions survived the restart. Returns `None` if it does not
/// respond.
pub(crate) fn fetch_handover_report(home: &Path) -> Option<HandoverReport> {
    RequestConnection::open(home, SESSION_REPORT_SOCKET).ok()?.request(&(), None).ok()?
}

/// Detaches all sessions from a server so that they can be handed over. Each session is detached once its transaction
/// has ended.
pub(crate) async fn detach_sessions_for_handover(host: &ConnectionHost) -> HandedOverSessions {
    host.hand_over(Duration::from_millis(host.instance.settings().int(Parameter::SwitchoverWait) as u64))
        .await
}

/// Sends the files over a new socket pair, and returns the end from which they can be received.
fn send_files<'a>(files: impl Iterator<Item = &'a OwnedFd>) -> io::Result<OwnedFd> {
    let (ours, theirs) =
        net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    for some in files.map(AsFd::as_fd).collect::<Vec<_>>().chunks(FDS_PER_PACKET) {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FDS_PER_PACKET))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(some));
        net::sendmsg(&ours, &[IoSlice::new(&[0])], &mut control, SendFlags::DONTWAIT)?;
    }
    Ok(theirs)
}

fn receive_files(socket: impl AsFd) -> io::Result<Vec<OwnedFd>> {
    let mut files = Vec::new();
    loop {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FDS_PER_PACKET))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        if net::recvmsg(&socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?
            .bytes
            == 0
        {
            return Ok(files);
        }
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(some) = message {
                files.extend(some);
            }
        }
    }
}

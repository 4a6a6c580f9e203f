//! A process replaces its program and keeps its clients.
//!
//! Its sockets and a description of them cross `exec` as files in flight on a socket, which is the new program's standard
//! input. New clients wait in the listeners' backlog meanwhile.

use super::orders::{file_of, take_contents};
use crate::datadir::requests::{self, Call};
use crate::error::Result;
use crate::{program, signals};
use redoubt_session::settings::Parameter;
use redoubt_wire::{Departure, Host, Listeners, Manifest, MoveReport, SecretBytes};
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

/// Linux takes at most 253.
const FILES_PER_PACKET: usize = 250;
/// In the directory of a server without a router that has started again: answers what became of its sessions.
const REPORT_SOCKET: &str = "sessions";

/// The sessions of the program before.
#[derive(Default)]
pub(crate) struct Inherited {
    sessions: Vec<(OwnedFd, SecretBytes)>,
    manifest: Option<Manifest>,
    report: Arc<OnceLock<Option<MoveReport>>>,
}

/// The same while their advisory locks are kept for them.
pub(crate) struct Expected(Inherited, Host);

/// The open files that one program leaves to the next.
#[derive(Default)]
pub(crate) struct Files(Vec<Option<OwnedFd>>);

/// Stands for one of the [`Files`] in a description.
#[derive(Serialize, Deserialize)]
pub(crate) struct FileNumber(usize);

impl Files {
    pub(crate) fn put(&mut self, file: impl Into<OwnedFd>) -> FileNumber {
        self.0.push(Some(file.into()));
        FileNumber(self.0.len() - 1)
    }

    pub(crate) fn put_all(&mut self, files: impl IntoIterator<Item = OwnedFd>) -> Vec<FileNumber> {
        files.into_iter().map(|file| self.put(file)).collect()
    }

    pub(crate) fn take(&mut self, number: &FileNumber) -> Result<OwnedFd> {
        Ok(self
            .0
            .get_mut(number.0)
            .and_then(Option::take)
            .ok_or("a file of the program before is missing")?)
    }

    pub(crate) fn take_all(&mut self, numbers: &[FileNumber]) -> Result<Vec<OwnedFd>> {
        numbers.iter().map(|number| self.take(number)).collect()
    }

    /// Returns only if that fails.
    pub(crate) fn start_again(self, description: impl Serialize) -> Result<()> {
        let mut json = SecretBytes::default();
        serde_json::to_writer(&mut json, &description)?;
        let head = [signals::standard_input()?, file_of(&json)?];
        // `exec` runs no destructor.
        drop((json, description));
        program::start_again_reading(send(head.iter().chain(self.0.iter().flatten()))?.into())
    }

    /// Takes what the program before has left, if anything.
    pub(crate) fn inherit<T: DeserializeOwned>() -> Result<Option<(T, Self)>> {
        if !program::is_restarted() || net::sockopt::socket_type(io::stdin()) != Ok(SocketType::SEQPACKET) {
            return Ok(None);
        }
        let mut files = receive(io::stdin())?.into_iter();
        let (Some(input), Some(description)) = (files.next(), files.next()) else { return Ok(None) };
        signals::replace_standard_input(input);
        Ok(Some((serde_json::from_slice(&take_contents(description)?)?, Self(files.map(Some).collect()))))
    }
}

/// What a server without a router leaves.
#[derive(Serialize, Deserialize)]
struct Clients {
    listeners: Vec<FileNumber>,
    sessions: Vec<(FileNumber, SecretBytes)>,
    manifest: Option<Manifest>,
}

/// For a server without a router. Returns only if that fails.
pub(crate) fn start_again_with(
    listeners: Vec<OwnedFd>,
    Departure { sessions, manifest }: Departure,
) -> Result<()> {
    let mut files = Files::default();
    let sessions = sessions.into_iter().map(|(socket, session)| (files.put(socket), session)).collect();
    let listeners = files.put_all(listeners);
    files.start_again(Clients { listeners, sessions, manifest: Some(manifest) })
}

/// The next program's side of that. Called before any port is bound.
pub(crate) fn inherit(home: &Path) -> Result<Inherited> {
    let Some((Clients { listeners, sessions, manifest }, mut files)) = Files::inherit()? else {
        return Ok(Inherited::default());
    };
    Listeners::inherit(files.take_all(&listeners)?);
    let sessions = sessions.into_iter().map(|(socket, session)| Ok((files.take(&socket)?, session)));
    let inherited =
        Inherited { sessions: sessions.collect::<Result<_>>()?, manifest, report: Arc::default() };
    let report = inherited.report.clone();
    if let Err(error) =
        requests::serve(home, REPORT_SOCKET, move |(), call: Call| call.answer(Ok(report.wait())))
    {
        tracing::warn!(%error, "no socket for commands: ctl upgrade will not tell of the sessions");
    }
    Ok(inherited)
}

impl Inherited {
    /// Called before any statement runs, a scheduled job's too.
    pub(crate) fn expect_at(self, host: &Host) -> Expected {
        self.manifest.iter().for_each(|manifest| host.expect_sessions(manifest));
        Expected(self, host.clone())
    }
}

impl Expected {
    /// Serves them, and closes the listeners that were not used.
    pub(crate) fn resume(self) {
        let Self(Inherited { sessions, manifest, report }, host) = self;
        Listeners::inherit(Vec::new());
        for error in sessions.into_iter().filter_map(|(socket, session)| host.resume(socket, &session).err())
        {
            tracing::warn!(%error, "a session of the program before could not be continued");
        }
        report.get_or_init(|| host.wait_for_sessions(&manifest?, Duration::ZERO));
    }
}

/// Asks a server that has started again. Nothing if it was of release 0.4.0.
pub(crate) fn report(home: &Path) -> Option<MoveReport> {
    Call::to(home, REPORT_SOCKET).ok()?.ask(&(), None).ok()?
}

/// Takes the sessions from a server, each when its transaction has ended.
pub(crate) async fn take_sessions(host: &Host) -> Departure {
    host.hand_over(Duration::from_millis(host.instance.settings().int(Parameter::SwitchoverWait) as u64))
        .await
}

/// Returns the socket from which the files can be received.
fn send<'a>(files: impl Iterator<Item = &'a OwnedFd>) -> io::Result<OwnedFd> {
    let (ours, theirs) =
        net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    for some in files.map(AsFd::as_fd).collect::<Vec<_>>().chunks(FILES_PER_PACKET) {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FILES_PER_PACKET))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(some));
        net::sendmsg(&ours, &[IoSlice::new(&[0])], &mut control, SendFlags::DONTWAIT)?;
    }
    Ok(theirs)
}

fn receive(socket: impl AsFd) -> io::Result<Vec<OwnedFd>> {
    let mut files = Vec::new();
    loop {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(FILES_PER_PACKET))];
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

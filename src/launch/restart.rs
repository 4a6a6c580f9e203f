//! A server without a router replaces its program and keeps its clients.
//!
//! Its listening sockets and its sessions cross `exec` as files in flight on a socket, which is the new program's standard
//! input. New clients wait in the listeners' backlog meanwhile.

use crate::cluster::{contents_of, file_of};
use crate::error::Result;
use crate::{program, signals};
use redoubt_wire::Listeners;
use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};

/// Linux takes at most 253.
const FILES_PER_PACKET: usize = 250;

/// Clients' sockets, each with the description of its session.
pub(super) type Sessions = Vec<(OwnedFd, Vec<u8>)>;

/// Returns only if that fails.
pub(super) fn start_again_with(listeners: &[OwnedFd], sessions: Sessions) -> Result<()> {
    let (sockets, descriptions): (Vec<_>, Vec<_>) = sessions.into_iter().unzip();
    let head = [signals::standard_input()?, file_of(&serde_json::to_vec(&(listeners.len(), descriptions))?)?];
    program::start_again_reading(send(head.iter().chain(listeners).chain(&sockets))?.into())
}

/// Takes what the program before has left, if anything. Called before any port is bound.
pub(super) fn inherit() -> Result<Sessions> {
    if !program::is_restarted() || net::sockopt::socket_type(io::stdin()) != Ok(SocketType::SEQPACKET) {
        return Ok(Vec::new());
    }
    let mut files = receive(io::stdin())?.into_iter();
    let (Some(input), Some(manifest)) = (files.next(), files.next()) else { return Ok(Vec::new()) };
    signals::replace_standard_input(input);
    let (listeners, descriptions): (usize, Vec<Vec<u8>>) = serde_json::from_slice(&contents_of(&manifest)?)?;
    Listeners::inherit(files.by_ref().take(listeners).collect());
    Ok(files.zip(descriptions).collect())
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

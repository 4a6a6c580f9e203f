//! Reaches a branch that lives on another machine, through the routers of both.

use super::folder::FolderKind;
use super::list::{BranchRecord, FolderId};
use super::manager::{self, Manager};
use super::requests::{MANAGER_SOCKET, Request, Response};
use super::{ConnectToSocketFn, poll, run_in_thread};
use crate::datadir::requests::RequestConnection;
use crate::error::{Error, Result};
use crate::program::spawn_or_run_inline;
use redoubt_error::{PgError, code};
use redoubt_page::Lsn;
use redoubt_session::branches::{BranchEndpoint, InterruptCheck};
use std::io;
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

/// The manager of another machine.
#[derive(Clone)]
struct Peer {
    directory: PathBuf,
    machine_id: Option<u16>,
    connect_to_socket: ConnectToSocketFn,
}

/// Makes a listener's thread end when it is dropped.
struct ListenerGuard(UnixListener);

impl Drop for ListenerGuard {
    fn drop(&mut self) {
        let _closed = rustix::net::shutdown(&self.0, rustix::net::Shutdown::Both);
    }
}

impl Peer {
    /// Sends a request, and returns the connection once the request has succeeded.
    fn request(self, request: Request) -> Result<UnixStream> {
        let machine_id = self.machine_id.ok_or("the branch belongs to a cluster on one machine")?;
        let request = &Request::ForMachine { machine_id, request: Box::new(request) };
        let exchange = || -> Result<(Response, UnixStream)> {
            let connect = move || (self.connect_to_socket)(&self.directory, self.machine_id, MANAGER_SOCKET);
            let stream = connect()?;
            let kept = stream.try_clone()?;
            // The router rejects a connection once the other machine has stopped responding.
            let ping = move || connect().map_err(|_| io::Error::from(io::ErrorKind::TimedOut));
            let response = RequestConnection::with_reconnect(stream, ping).request(request, None)?;
            Ok((response, kept))
        };
        let (response, stream) = exchange().map_err(|error| {
            let message =
                format!("the branch is on the machine of instance-{machine_id}, which does not answer");
            PgError::new(code::CONNECTION_FAILURE, message).detail(error.to_string())
        })?;
        Ok(response.map(|()| stream)?)
    }
}

impl Manager {
    /// Has the manager of a folder's machine carry out a request.
    pub(super) fn forward(
        &self,
        folder: FolderId,
        request: Request,
        check: InterruptCheck<'_>,
    ) -> Result<()> {
        let peer = self.peer(folder);
        run_in_thread(check, move || peer.request(request).map(drop))
    }

    /// Returns a local socket whose connections lead to a branch on another machine.
    pub(super) fn connect_remotely(
        &self,
        name: &str,
        record: &BranchRecord,
        check: InterruptCheck<'_>,
    ) -> Result<BranchEndpoint> {
        let (peer, lessor, request) =
            (self.peer(record.folder), self.peer(record.folder), Request::Lease { name: name.into() });
        let remote_lease = run_in_thread(check, move || lessor.request(request))?;
        let folder = self.store.folders.get(FolderKind::Relay, getrandom::u64()?);
        let lease = poll(Duration::MAX, check, || {
            self.store.folders.create(&folder).and_then(|()| folder.try_lease())
        })?;
        let endpoint =
            manager::endpoint(&folder, lease.expect("the wait has no limit"), Lsn::new(record.origin.lsn))?;
        let listener = UnixListener::bind(endpoint.socket_path())?;
        let (guard, name) = (ListenerGuard(listener.try_clone()?), name.to_owned());
        let accept = move || {
            for client in listener.incoming().map_while(io::Result::ok) {
                let (peer, request) = (peer.clone(), Request::Connect { name: name.clone() });
                spawn_or_run_inline("redoubt-relay", move || match peer.request(request) {
                    Ok(branch) => relay(&client, &branch),
                    Err(error) => tracing::warn!(%error, "could not connect to a branch"),
                });
            }
        };
        thread::Builder::new().name("redoubt-relay".into()).spawn(accept).map_err(Error::ThreadSpawn)?;
        Ok(BranchEndpoint { lease: Box::new((guard, remote_lease, endpoint.lease)), ..endpoint })
    }

    fn peer(&self, folder: FolderId) -> Peer {
        let directory = self.store.directory.clone();
        Peer { directory, machine_id: folder.machine_id, connect_to_socket: self.connect_to_socket }
    }
}

/// Confirms another machine's request for a branch, and keeps the branch in use until that machine disconnects. If
/// `is_relayed`, the connection leads to the branch's socket meanwhile.
pub(super) fn serve(call: RequestConnection, endpoint: &BranchEndpoint, is_relayed: bool) {
    let branch = match is_relayed.then(|| UnixStream::connect(endpoint.socket_path())).transpose() {
        Ok(branch) => branch,
        Err(error) => return call.respond_with_error(error.into()),
    };
    let Ok(caller) = call.respond_and_keep(Response::Ok(())) else { return };
    match branch {
        Some(branch) => relay(&caller, &branch),
        None => drop(caller.set_read_timeout(None).and_then(|()| io::copy(&mut &caller, &mut io::sink()))),
    }
}

/// Copies bytes in both directions until both have ended.
fn relay(one: &UnixStream, other: &UnixStream) {
    let copy = |mut from: &UnixStream, mut to: &UnixStream| {
        let untimed = from.set_read_timeout(None).and_then(|()| to.set_write_timeout(None));
        let _either_has_gone = untimed.and_then(|()| io::copy(&mut from, &mut to));
        let _closed = to.shutdown(Shutdown::Write).and(from.shutdown(Shutdown::Read));
    };
    thread::scope(|scope| {
        if thread::Builder::new()
            .name("redoubt-relay".into())
            .spawn_scoped(scope, || copy(one, other))
            .is_ok()
        {
            copy(other, one);
        }
    });
}

//! Runs commands from a directory that has no running router, such as a storage node's or a stopped instance's. Another
//! machine's router executes them.

use super::delivery::RouterCall;
use super::store;
use crate::cluster::link::RouterLink;
use crate::cluster::{self, ClusterOverview, RequestRecipient, stream};
use crate::datadir::endpoints::PROBE_TIMEOUT;
use crate::datadir::joining::Machine;
use crate::datadir::registry::Registry;
use crate::datadir::requests::{self, PING_INTERVAL};
use crate::error::{Error, RemoteError, Result};
use redoubt_quic::{Identity, MemberAllowlist, MemberName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

/// The timeout for connecting to another machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub(in crate::cluster) enum Command {
    Overview,
    Failover { to: Option<u16> },
    Restart { id: u16 },
    Request { to: RequestRecipient, request: Value, limit: Option<Duration> },
}

impl Command {
    /// Executes the command through the directory's own router if it is running, and otherwise through another
    /// machine's.
    pub(in crate::cluster) fn run<A: DeserializeOwned>(self, dir: &Path) -> Result<A> {
        let answer = match Machine::read(dir)?.filter(|_| RouterLink::connect(dir).is_err()) {
            Some(machine) => self.forward(&machine)?,
            None => self.run_locally(dir)?,
        };
        Ok(serde_json::from_value(answer)?)
    }

    pub(super) fn run_locally(self, dir: &Path) -> Result<Value> {
        Ok(match self {
            Self::Overview => to_value(ClusterOverview::fetch_local(dir)?)?,
            Self::Failover { to } => to_value(cluster::failover_via_local_router(dir, to)?)?,
            Self::Restart { id } => {
                RouterLink::request(dir, &cluster::Request::Restart { id }).map(|_| Value::Null)?
            }
            Self::Request { to, request, limit } => to.connect(dir)?.request(&request, limit)?,
        })
    }

    pub(in crate::cluster) fn forward(self, machine: &Machine) -> Result<Value> {
        let (store, admitted) = (machine.connect()?, MemberAllowlist::default());
        admitted.set(Registry::read(&store)?.fingerprints(), thread::current());
        let identity = Arc::new(machine.identity()?.with_allowlist(admitted));
        let (router, overview) =
            choose_router(store::read_router_addresses(&store)?.1.into_values(), &identity)?;
        let limit = match self {
            Self::Overview => return Ok(overview),
            Self::Request { limit, .. } => limit.map(|limit| limit + CONNECT_TIMEOUT),
            Self::Failover { .. } | Self::Restart { .. } => None,
        };
        if limit.is_some() {
            return self.send(router, &identity, limit);
        }
        let ((tell, told), own) = (mpsc::channel(), identity.clone());
        let ask = move || drop(tell.send(self.send(router, &own, None)));
        thread::Builder::new().spawn(ask).map_err(Error::ThreadSpawn)?;
        let receive =
            || told.recv_timeout(PING_INTERVAL).map_err(|_| io::Error::from(io::ErrorKind::TimedOut));
        let answers_ping = || Self::Overview.send(router, &identity, Some(2 * CONNECT_TIMEOUT)).is_ok();
        requests::receive_while_peer_answers_pings(receive, answers_ping)
            .map_err(|_| Error::NoResponse("the router"))?
    }

    fn send(self, router: SocketAddr, identity: &Identity, limit: Option<Duration>) -> Result<Value> {
        let exchange = || -> io::Result<Result<Value, RemoteError>> {
            let (tls, socket) = connect(router, identity, CONNECT_TIMEOUT)?;
            socket.set_read_timeout(limit)?;
            let request = stream::encode(&(socket.local_addr()?, RouterCall::Command(self)), &[]);
            let mut connection = StreamOwned::new(tls, socket);
            connection.write_all(&request)?;
            Ok(stream::read(&mut connection)?.0)
        };
        Ok(exchange().map_err(|error| {
            Error::Unavailable(format!("the router at {router} did not answer: {error}"))
        })??)
    }
}

/// Fails if another copy of this instance is running, that is, if a router with the same certificate responds at the
/// instance's previous address. Called before the instance listens at its new address, `own`.
pub(super) fn check_not_running_elsewhere(machine: &Machine, own: SocketAddr) -> Result<()> {
    let last = store::read_router_addresses(&machine.connect()?)?.1.remove(&machine.id);
    let Some(address) = last.filter(|last| *last != own) else { return Ok(()) };
    let (identity, only_itself) = (machine.identity()?, MemberAllowlist::default());
    only_itself.set([identity.fingerprint()].into(), thread::current());
    match connect(address, &identity.with_allowlist(only_itself), PROBE_TIMEOUT) {
        Ok(_) => Err(Error::DuplicateMember { member: format!("instance-{}", machine.id), address }),
        Err(_) => Ok(()),
    }
}

fn connect(
    router: SocketAddr,
    identity: &Identity,
    patience: Duration,
) -> io::Result<(ClientConnection, TcpStream)> {
    let config = Arc::new(identity.tls_client_config().map_err(io::Error::other)?);
    let mut socket = TcpStream::connect_timeout(&router, patience)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(2 * patience))?;
    redoubt_wire::KeepaliveSettings([5, 2, 5, 15_000]).apply(&socket)?;
    let name = MemberName::Writer.to_string().try_into().map_err(io::Error::other)?;
    let mut tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
    tls.complete_io(&mut socket)?;
    if !identity.allowlist().contains(tls.peer_certificates().unwrap_or_default()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    Ok((tls, socket))
}

/// Picks a router and returns its address and its overview of the cluster. All routers are queried in parallel, because
/// some may be down. A router that reports a writer is preferred, because one that is cut off by a network partition
/// reports none.
fn choose_router(
    routers: impl Iterator<Item = SocketAddr>,
    identity: &Arc<Identity>,
) -> Result<(SocketAddr, Value)> {
    let ((tell, told), mut best) = (mpsc::channel(), None);
    for router in routers {
        let (tell, identity) = (tell.clone(), identity.clone());
        let ask = move || {
            if let Ok(overview) = Command::Overview.send(router, &identity, Some(2 * CONNECT_TIMEOUT)) {
                let _another_was_faster = tell.send((router, overview));
            }
        };
        thread::Builder::new().spawn(ask).map_err(Error::ThreadSpawn)?;
    }
    drop(tell);
    for answer in told {
        if best.insert(answer).1["writer"].is_object() {
            break;
        }
    }
    best.ok_or_else(|| Error::Unavailable("no instance of the cluster answers".into()))
}

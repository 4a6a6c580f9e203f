//! What a router can tell of its cluster, to a command on any machine.

use super::delivery::Call;
use super::store;
use crate::cluster::{self, stream};
use crate::datadir::joining::Machine;
use crate::datadir::members::Cluster;
use crate::error::Result;
use crate::instance::reports::WriterStatus;
use redoubt_protocol::NodeId;
use redoubt_quic::{Identity, MemberName};
use redoubt_session::cluster::Member;
use serde::{Deserialize, Serialize};
use std::io::{self, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

/// How long a machine may take to accept a connection, and a writer to answer.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Overview {
    /// Nothing if no router answers.
    pub(crate) instances: Option<Vec<Member>>,
    pub(crate) writer: Option<WriterStatus>,
}

impl Overview {
    /// From the processes that run in a directory. Its router reaches the writer wherever that is.
    pub(crate) fn of(dir: &Path) -> Self {
        let writer = cluster::dial(dir, None, "writer/control").and_then(|stream| {
            stream.set_read_timeout(Some(PATIENCE))?;
            Ok(serde_json::from_reader(BufReader::new(stream))?)
        });
        Self { writer: writer.ok(), instances: cluster::members(dir) }
    }

    /// The same, or from other machines' routers if the directory is a node's or its instance is stopped.
    pub(crate) fn of_machine(dir: &Path, machine: &Machine) -> Self {
        let own = Self::of(dir);
        if own.instances.is_some() {
            return own;
        }
        ask_routers(dir, machine)
            .inspect_err(|error| tracing::warn!(%error, "other machines were not asked"))
            .unwrap_or(own)
    }
}

/// A router that is cut off knows no writer, so the next is asked.
fn ask_routers(dir: &Path, machine: &Machine) -> Result<Overview> {
    let name = if machine.is_node { MemberName::Node(NodeId::new(machine.id)) } else { MemberName::Writer };
    let (cluster, mut best) = (Cluster::read(dir)?, Overview::default());
    let (identity, (_, routers)) = (cluster.identity(name)?, store::routers(&*cluster.metadata()?)?);
    for answer in routers.into_values().flat_map(|router| ask(router, &identity)) {
        best = answer;
        if best.writer.is_some() {
            break;
        }
    }
    Ok(best)
}

fn ask(router: SocketAddr, identity: &Identity) -> Result<Overview> {
    let socket = TcpStream::connect_timeout(&router, PATIENCE)?;
    socket.set_read_timeout(Some(2 * PATIENCE))?;
    let name = MemberName::Writer.to_string().try_into().map_err(io::Error::other)?;
    let tls =
        ClientConnection::new(Arc::new(identity.tls_client_config()?), name).map_err(io::Error::other)?;
    let request = stream::encode(&(socket.local_addr()?, Call::Overview), &[]);
    let mut connection = StreamOwned::new(tls, socket);
    connection.write_all(&request)?;
    Ok(stream::read(&mut connection)?.0)
}

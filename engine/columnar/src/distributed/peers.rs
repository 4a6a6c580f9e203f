//! An instance's gRPC connections: outgoing to each read replica, and incoming from each instance that sends it tasks.

use super::codec::TaskCodec;
use crate::error::to_datafusion;
use crate::run::{configure_session, new_runtime_env, runtime};
use async_trait::async_trait;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion_common::{DataFusionError, Result, exec_datafusion_err};
use datafusion_distributed::grpc::{BoxCloneSyncChannel, create_worker_client};
use datafusion_distributed::{ChannelResolver, DistributedExt, Worker, WorkerChannel, WorkerQueryContext};
use futures_util::stream;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use redoubt_access::Engine;
use redoubt_exec::columnar::ReadReplicaDirectory;
use redoubt_exec::{WorkLimits, WorkSpace};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::future::ready;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint, Server};
use url::Url;

/// The name of the header that carries a task's [`TaskOptions`].
pub(super) const TASK_OPTIONS_HEADER: &str = "redoubt-terms";
/// The HTTP/2 flow-control window of a connection, set to the largest allowed value. With a smaller one, the streams of
/// a client that stops reading would block all others.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;
const STREAM_WINDOW_BYTES: u32 = 2 << 20;

/// The options that a read replica needs before it can decode a task.
#[derive(Serialize, Deserialize)]
pub(super) struct TaskOptions {
    pub build: String,
    pub memory_bytes: usize,
    pub file_bytes: Option<u64>,
}

/// An instance's connections and resources for distributed queries.
pub struct PeerConnections {
    pub(super) readers: Arc<dyn ReadReplicaDirectory>,
    /// Identifies the build. Plan encodings and partitioning hashes are compatible only within one build.
    pub(super) build_id: String,
    pub(super) engine: Arc<Engine>,
    pub(super) cache_bytes: usize,
    temporary_directory: PathBuf,
    /// A counter for naming tasks' temporary files. It counts down, because the positive numbers name the temporary
    /// files of sessions.
    next_task_id: AtomicI32,
    channels: Mutex<HashMap<u64, Channel>>,
    /// Passes accepted sockets to the gRPC server, which starts on the first connection.
    incoming_sockets: OnceLock<mpsc::UnboundedSender<UnixStream>>,
}

pub(super) fn reader_url(reader: u64) -> Url {
    Url::parse(&format!("reader:{reader}")).expect("a scheme and digits")
}

fn into_async_socket(socket: UnixStream) -> io::Result<tokio::net::UnixStream> {
    socket.set_nonblocking(true)?;
    tokio::net::UnixStream::from_std(socket)
}

impl PeerConnections {
    /// Creates the state for an instance running this `version` of the program, with a column cache of `cache_bytes`.
    pub fn new(
        readers: Arc<dyn ReadReplicaDirectory>,
        version: &str,
        engine: Arc<Engine>,
        cache_bytes: usize,
        temporary_directory: PathBuf,
    ) -> Arc<PeerConnections> {
        Arc::new(PeerConnections {
            readers,
            build_id: format!("{version} on {}", std::env::consts::ARCH),
            engine,
            cache_bytes,
            temporary_directory,
            next_task_id: AtomicI32::new(-1),
            channels: Mutex::default(),
            incoming_sockets: OnceLock::new(),
        })
    }

    /// Runs the tasks received over a socket. The cluster has already verified that the peer is one of its instances.
    pub fn serve(self: &Arc<Self>, socket: UnixStream) {
        let Ok(runtime) = runtime() else { return };
        let incoming = self.incoming_sockets.get_or_init(|| {
            let ((incoming, mut sockets), peers) = (mpsc::unbounded_channel(), self.clone());
            let sockets = stream::poll_fn(move |context| {
                sockets.poll_recv(context).map(|next| next.map(into_async_socket))
            });
            let worker =
                Worker::from_session_builder(move |context| ready(peers.build_task_session(context)));
            let server = Server::builder()
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .http2_max_pending_accept_reset_streams(Some(usize::MAX));
            runtime.spawn(server.serve_with_incoming(worker.into_worker_server(), sockets));
            incoming
        });
        let _closed_if_nobody_serves = incoming.send(socket);
    }

    /// Builds the DataFusion session in which one task runs.
    fn build_task_session(self: &Arc<Self>, mut context: WorkerQueryContext) -> Result<SessionState> {
        let terms = context
            .headers
            .get(TASK_OPTIONS_HEADER)
            .and_then(|terms| serde_json::from_slice(terms.as_bytes()).ok());
        let terms = terms.filter(|terms: &TaskOptions| terms.build == self.build_id);
        let terms =
            terms.ok_or_else(|| exec_datafusion_err!("a reader runs another build: {}", self.build_id))?;
        let space = WorkSpace::new(
            self.temporary_directory.clone(),
            self.next_task_id.fetch_sub(1, Ordering::Relaxed),
        );
        let work =
            WorkLimits { temp_file_limit_bytes: terms.file_bytes, ..WorkLimits::with_defaults(&space) };
        let config =
            configure_session(context.builder.config().take().unwrap_or_default(), terms.memory_bytes)
                .with_distributed_user_codec(TaskCodec::Receiving(self.clone()))
                .with_distributed_channel_resolver(PeerChannelResolver(self.clone()));
        let environment = new_runtime_env(terms.memory_bytes, work).map_err(to_datafusion)?;
        Ok(SessionStateBuilder::new().with_config(config).with_runtime_env(environment).build())
    }

    /// Returns the channel to a read replica. It connects on first use, and reconnects after a failure.
    pub(super) fn channel(&self, url: &Url) -> Result<Box<dyn WorkerChannel>> {
        let reader: u64 = url.path().parse().map_err(|_| exec_datafusion_err!("{url} names no reader"))?;
        let mut channels = self.channels.lock();
        channels.retain(|reader, _| self.readers.is_alive(*reader));
        let channel = channels.entry(reader).or_insert_with(|| {
            let readers = self.readers.clone();
            let connect =
                move |_| ready(readers.connect(reader).and_then(into_async_socket).map(TokioIo::new));
            Endpoint::from_static("http://reader")
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .connect_with_connector_lazy(tower::service_fn(connect))
        });
        Ok(create_worker_client(BoxCloneSyncChannel::new(channel.clone())))
    }
}

/// Resolves the channels from a task to the tasks that it reads from.
struct PeerChannelResolver(Arc<PeerConnections>);

#[async_trait]
impl ChannelResolver for PeerChannelResolver {
    async fn get_worker_client_for_url(&self, url: &Url) -> Result<Box<dyn WorkerChannel>, DataFusionError> {
        self.0.channel(url)
    }
}

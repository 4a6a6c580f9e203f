//! A server that runs in the test's own process, so that the test can count its allocations and choose its storage. It
//! is assembled in the same way as by `redoubt start`.

use redoubt_access::Engine;
use redoubt_buffer::{PageVolume, report_volume_error};
use redoubt_catalog::Catalog;
use redoubt_client::Volume;
use redoubt_conformance::{Server, unused_port};
use redoubt_embedded::{ClusterHandle, EmbeddedCluster, EmbeddedOptions};
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use redoubt_session::settings::{Parameter, SettingSource, Settings};
use redoubt_session::{Durability, Instance};
use redoubt_wire::{AuthManager, AuthRules, ConnectionHost, DEFAULT_HBA_FILE, HbaRules, Listeners};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;

/// An in-process server that shuts down on drop.
pub struct InProcessServer {
    /// The connection details for clients.
    pub server: Server,
    /// The host for opening sessions without a socket.
    pub host: ConnectionHost,
    runtime: Option<Runtime>,
    _nodes: ClusterHandle,
}

impl InProcessServer {
    /// Creates a cluster in a directory and starts serving it.
    #[allow(dead_code, reason = "not every test with such a server stores in a directory")]
    pub fn create(home: &Path) -> InProcessServer {
        let made = EmbeddedCluster::create(&home.join("volume"), EmbeddedOptions::default());
        InProcessServer::serve(home, made.expect("a new volume"), true, &[])
    }

    /// Serves a cluster, with its sockets and logs in `home`. If `is_new` is set, bootstraps the catalogs first.
    pub fn serve(
        home: &Path,
        (volume, nodes): (Volume, ClusterHandle),
        is_new: bool,
        more_settings: &[(&str, &str)],
    ) -> InProcessServer {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("threads can be started");
        let mut settings = Settings::default();
        for (name, value) in [("autovacuum", "off")].iter().chain(more_settings) {
            settings.set_base_value(name, value, SettingSource::CommandLine).expect("a known setting");
        }
        let pages = settings.int(Parameter::SharedBuffers) as usize;
        let shared: Arc<dyn PageVolume> = Arc::new(volume.clone());
        let engine = Engine::open(shared, pages, 1).expect("an engine");
        engine.pool().set_redo_check_enabled(false);
        if is_new {
            redoubt_catalog::bootstrap(&engine).expect("catalogs");
            volume.wait_durable_blocking(engine.txns().last_commit_lsn()).expect("durable catalogs");
        }
        engine.free_dead_storage().expect("storage is freed");
        let hba = HbaRules::parse(DEFAULT_HBA_FILE, ".".as_ref()).expect("the default rules are valid");
        let door = AuthManager::new(AuthRules { hba, ..AuthRules::default() }, 10);
        let instance = Instance::new(engine, Catalog::new(), settings, Box::new(VolumeDurability(volume)));
        let (port, here) = (unused_port(), IpAddr::V4(Ipv4Addr::LOCALHOST));
        let listeners = runtime.block_on(Listeners::bind(&[here], &[], port)).expect("the port is free");
        let host = listeners.create_connection_host(instance, door);
        runtime.spawn(listeners.serve(host.clone(), std::future::pending()));
        let server = Server::in_this_process(&home.join("volume"), port);
        InProcessServer { server, host, runtime: Some(runtime), _nodes: nodes }
    }
}

impl Drop for InProcessServer {
    fn drop(&mut self) {
        self.host.instance.shut_down();
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(Duration::from_secs(10));
        }
    }
}

/// Implements `Durability` with the volume's VDL, which sessions wait for before they respond.
struct VolumeDurability(Volume);

impl Durability for VolumeDurability {
    fn vdl(&self) -> Lsn {
        self.0.vdl()
    }

    fn wait(&self, lsn: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>> {
        Box::pin(async move { self.0.wait_durable(lsn).await.map_err(report_volume_error) })
    }
}

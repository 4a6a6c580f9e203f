//! `redoubt start`: from a directory to a server, and back.
//!
//! Nothing is touched before the directory, the settings and the port have been found usable; every
//! refusal is one line.

use crate::control::Control;
use crate::directory::{self, Found, Mode};
use crate::group_commit::GroupCommit;
use crate::metrics::MetricsServer;
use crate::owner::Owner;
use crate::{Start, archiving, caches, cloning, config, ctl, settings, signals};
use redoubt_access::Engine;
use redoubt_buffer::PageVolume;
use redoubt_catalog::Catalog;
use redoubt_client::Volume;
use redoubt_embedded::EmbeddedCluster;
use redoubt_node::ShardHandle;
use redoubt_page::Lsn;
use redoubt_protocol::NodeId;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_session::{Durability, Instance};
use redoubt_wire::{DEFAULT_HBA_FILE, Door, Host, Listeners};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::runtime::Runtime;

/// What a new data directory's `postgresql.conf` says: everything is at its default.
pub(crate) const DEFAULT_CONFIGURATION: &str = "\
# Settings, one `name = value` a line, under PostgreSQL's names. Everything is at its default;
# SHOW ALL lists what there is.
";

/// A volume, and what keeps it running.
pub(crate) struct Storage {
    pub(crate) volume: Volume,
    /// The nodes and their zones, to be shown.
    pub(crate) zones: Vec<(NodeId, char)>,
    /// What the nodes have done, where they run in this process.
    pub(crate) nodes: Option<Vec<ShardHandle>>,
    /// Stops what runs in this process, once the engine has stopped.
    pub(crate) stop: Box<dyn FnOnce() -> Result<(), String> + Send>,
}

/// Runs an embedded server until it is told to stop. The error is the one line that the user sees.
pub(crate) fn run(start: &Start) -> Result<(), String> {
    let found = directory::examine(&start.directory, Mode::Embedded)?;
    let home = start.directory.clone();
    serve(start, &found, Mode::Embedded, false, &home, |found, settings| {
        open_embedded(start, found, settings)
    })
}

/// Looks whether a server could be started so, without touching anything.
pub(crate) fn check_start(start: &Start, found: &Found) -> Result<Settings, String> {
    let (settings, _) = settings::load(start, found)?;
    settings::shard_options(&settings)?;
    settings::device(&settings)?;
    let port = settings.int(Parameter::Port) as u16;
    for address in listen_addresses(&settings)? {
        std::net::TcpListener::bind((address, port))
            .map_err(|error| format!("could not bind {address}:{port}: {error}"))?;
    }
    Ok(settings)
}

/// Runs an engine on the storage that `open` gives, until it is told to stop or is fenced.
pub(crate) fn serve(
    start: &Start,
    found: &Found,
    mode: Mode,
    owned: bool,
    home: &Path,
    open: impl FnOnce(&Found, &Settings) -> Result<Storage, String>,
) -> Result<(), String> {
    let front = Front::bind(start, found, "", 0)?;
    let storage = open(found, &front.settings)?;
    let _owner = (mode == Mode::Embedded).then(|| Owner::serve(start)).transpose()?;
    storage.volume.inherit(&cloning::opener(&start.directory)).map_err(|error| error.to_string())?;
    let (volume, nodes) = (storage.volume.clone(), storage.nodes.clone());
    let engine = open_engine(&volume, &front.settings)?;
    prepare_catalogs(start, found, mode, &engine)?;
    let durability = Box::new(GroupCommit::new(volume.clone()));
    let server = front.assemble(start, &start.directory, &engine, Catalog::new(), durability)?;
    let writing = Writing::begin(storage, &engine, &server.instance, start, home)?;
    let mut fenced = None;
    server.run(Arc::new(volume.clone().into()), nodes, async {
        tokio::select! {
            () = signals::told_to_stop(owned) => tracing::info!("stopping"),
            // The last of all numbers is never reached: this ends when the volume does.
            Err(error) = volume.watch_durable(Lsn::MAX) => tracing::error!(%error, "stopping"),
        }
        fenced = volume.ended();
    });
    writing.stop()?;
    fenced.map_or(Ok(()), |error| Err(error.to_string()))
}

/// A server's settings and sockets, before it has storage.
pub(crate) struct Front {
    pub(crate) settings: Settings,
    started: Instant,
    door: Arc<Door>,
    listeners: Listeners,
    metrics: Option<MetricsServer>,
    web: crate::web::Ports,
    /// For accepting, signals and metrics. Connections have threads of their own, which come with the listeners.
    runtime: Runtime,
}

/// A server that has everything it needs.
pub(crate) struct Server {
    pub(crate) instance: Arc<Instance>,
    pub(crate) host: Host,
    engine: Arc<Engine>,
    front: Front,
    _prewarm: caches::Prewarm,
    _capacity: Option<std::sync::mpsc::Sender<()>>,
}

fn no_threads(error: std::io::Error) -> String {
    format!("could not start threads: {error}")
}

impl Front {
    /// Only in a cluster with readers has the instance a name, and may its metrics be at a later port.
    pub(crate) fn bind(
        start: &Start,
        found: &Found,
        name: &str,
        metrics_offset: u16,
    ) -> Result<Self, String> {
        let started = Instant::now();
        let (mut settings, rules) = settings::load(start, found)?;
        settings.set_fact(Parameter::InstanceName, name);
        settings::warn_of_unknown(&settings);
        if name.is_empty() {
            crate::cluster::scaling::refuse(&settings)?;
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            // Sessions of HTTP clients run on its blocking threads.
            .max_blocking_threads(settings.int(Parameter::MaxConnections) as usize + 64)
            .thread_stack_size(redoubt_wire::STACK_BYTES)
            .enable_all()
            .build()
            .map_err(no_threads)?;
        let mut listeners = runtime.block_on(bind(&settings))?;
        let web =
            runtime.block_on(async { crate::web::Ports::bind(&mut listeners, &settings, metrics_offset) })?;
        let metrics = match settings.text(Parameter::MetricsAddress) {
            "" => None,
            address => Some(runtime.block_on(MetricsServer::bind(address, metrics_offset))?),
        };
        let door = Door::new(rules, settings.int(Parameter::MaxConnections) as usize);
        Ok(Self { settings, started, door, listeners, metrics, web, runtime })
    }

    /// Puts sessions over an engine, whose local files are in `caches`.
    pub(crate) fn assemble(
        self,
        start: &Start,
        caches: &Path,
        engine: &Arc<Engine>,
        catalog: Arc<Catalog>,
        durability: Box<dyn Durability>,
    ) -> Result<Server, String> {
        engine.pool().check_redo(checks_redo(&self.settings));
        let _prewarm = caches::start(engine.pool(), caches, &self.settings).map_err(no_threads)?;
        let instance = Instance::new(engine.clone(), catalog, self.settings.clone(), durability);
        instance.start_sampling().map_err(no_threads)?;
        instance.start_renewing_columns().map_err(no_threads)?;
        let (again, door) = (start.clone(), self.door.clone());
        instance.on_reload(move |instance| reload(&again, instance, &door));
        let directory = start.directory.clone();
        let ident_file = self.settings.text(Parameter::IdentFile).to_owned();
        instance.on_files_asked(move || settings::describe_files(&directory, &ident_file));
        let directory = start.directory.clone();
        instance.on_alter_system(move |change| config::alter_system(&directory, change));
        let mut host = self.listeners.host(instance.clone(), self.door.clone());
        self.runtime.block_on(async { self.web.serve(&mut host, &start.directory) });
        let _capacity = crate::capacity::start(engine.pool(), &host, &self.settings)?;
        Ok(Server { _capacity, instance, host, engine: engine.clone(), front: self, _prewarm })
    }
}

impl Server {
    /// Serves clients until `ended`, then ends their sessions. `volume` is there once this is the writer.
    pub(crate) fn run(
        self,
        volume: Arc<OnceLock<Volume>>,
        nodes: Option<Vec<ShardHandle>>,
        ended: impl Future<Output = ()>,
    ) {
        let Front { settings, started, runtime, listeners, metrics, .. } = self.front;
        let (port, ready_after_ms) = (settings.int(Parameter::Port), started.elapsed().as_millis() as u64);
        tracing::info!(port, ready_after_ms, "ready to accept connections");
        let serving = runtime.enter();
        let metrics = metrics.map(|metrics| metrics.serve(volume, nodes, self.engine, self.instance.clone()));
        drop(serving);
        let reloads = runtime.spawn(reload_when_told(self.instance.clone()));
        let workers = runtime.block_on(listeners.serve(self.host, ended));
        reloads.abort();
        drop(metrics);
        self.instance.shut_down();
        // Sessions end at their next check; what they had not committed is undone.
        drop(workers);
        runtime.shutdown_timeout(std::time::Duration::from_secs(10));
    }
}

/// Makes the catalogs of a new volume, or brings an old one's up to date.
pub(crate) fn prepare_catalogs(
    start: &Start,
    found: &Found,
    mode: Mode,
    engine: &Engine,
) -> Result<(), String> {
    redoubt_catalog::bootstrap(engine).map_err(|error| format!("initialisation failed: {error}"))?;
    if *found == Found::Cluster {
        return Ok(());
    }
    directory::finish(&start.directory, mode)
        .map_err(|error| format!("could not finish directory \"{}\": {error}", start.directory.display()))
}

/// Migrates definitions on a stack like a session's, which held them when they were made.
fn bind_definitions(instance: &Arc<Instance>) -> Result<(), String> {
    let (instance, thread) =
        (instance.clone(), std::thread::Builder::new().stack_size(redoubt_wire::STACK_BYTES));
    let bound = thread.spawn(move || instance.bind_definitions()).map_err(no_threads)?.join();
    bound
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        .map_err(|error| format!("the catalogs could not be migrated: {error}"))
}

/// What runs on the writer alone.
pub(crate) struct Writing {
    storage: Storage,
    control: Control,
}

impl Writing {
    /// Clears up after the writer before. No session writes yet.
    pub(crate) fn begin(
        storage: Storage,
        engine: &Engine,
        instance: &Arc<Instance>,
        start: &Start,
        home: &Path,
    ) -> Result<Self, String> {
        let (volume, zones) = (storage.volume.clone(), storage.zones.clone());
        let patience_s = instance.settings().int(Parameter::DiskFullNotice) as u64;
        volume.set_disk_full_patience(std::time::Duration::from_secs(patience_s));
        engine.sweep_storage().map_err(|error| format!("storage could not be freed: {}", error.message()))?;
        if let Err(error) = instance.sweep_temporary() {
            tracing::warn!(
                error = error.message(),
                "temporary tables that a crash has left were not dropped"
            );
        }
        // Snapshots see a commit once it is durable, and each step must see the one before.
        volume.wait_durable_blocking(engine.txns().last_commit()).map_err(|error| error.to_string())?;
        bind_definitions(instance)?;
        volume.wait_durable_blocking(engine.txns().last_commit()).map_err(|error| error.to_string())?;
        instance.start_autovacuum().map_err(no_threads)?;
        instance.start_subscriptions().map_err(no_threads)?;
        archiving::start(&volume, instance, &start.directory)?;
        cloning::attend(&volume, engine.pool(), &start.directory).map_err(no_threads)?;
        let port = instance.settings().int(Parameter::Port);
        Ok(Self { storage, control: Control::serve(home, move || ctl::describe(&volume, &zones, port)) })
    }

    /// For when the sessions have ended.
    pub(crate) fn stop(self) -> Result<(), String> {
        drop(self.control);
        // Commits that were answered without waiting are in the log when a clean stop ends.
        self.storage.volume.send();
        archiving::stop(true);
        (self.storage.stop)()
    }
}

/// Reads settings and rules again. What cannot be read leaves everything as it was.
fn reload(start: &Start, instance: &Instance, door: &Door) {
    crate::encryption::reload();
    match settings::load_again(start) {
        Ok((settings, rules)) => {
            settings::warn_of_unknown(&settings);
            for parameter in instance.adopt_settings(&settings) {
                tracing::warn!(parameter, "cannot be changed without restarting the server");
            }
            door.replace(rules);
            tracing::info!("the configuration has been read again");
        }
        Err(error) => tracing::error!(error, "the configuration has not been read again"),
    }
}

/// SIGHUP means what `pg_reload_conf` means.
async fn reload_when_told(instance: Arc<Instance>) {
    let Some(mut told) = signals::told_to_reload() else { return };
    while told.recv().await.is_some() {
        instance.reload();
    }
}

pub(crate) fn listen_addresses(settings: &Settings) -> Result<Vec<IpAddr>, String> {
    let mut addresses = Vec::new();
    for word in
        settings.text(Parameter::ListenAddresses).split(',').map(str::trim).filter(|word| !word.is_empty())
    {
        match word {
            "*" => addresses.extend([IpAddr::from([0; 4]), IpAddr::from([0; 16])]),
            "localhost" => addresses.push(IpAddr::from([127, 0, 0, 1])),
            other => addresses.push(
                other.parse().map_err(|_| format!("listen_addresses: \"{other}\" is not an IP address"))?,
            ),
        }
    }
    Ok(addresses)
}

pub(crate) fn socket_directories(settings: &Settings) -> Vec<PathBuf> {
    let listed = settings.text(Parameter::UnixSocketDirectories).split(',').map(str::trim);
    listed.filter(|directory| !directory.is_empty()).map(PathBuf::from).collect()
}

fn checks_redo(settings: &Settings) -> bool {
    settings.text(Parameter::WalConsistencyChecking) == "all"
}

async fn bind(settings: &Settings) -> Result<Listeners, String> {
    let (addresses, directories) = (listen_addresses(settings)?, socket_directories(settings));
    let port = settings.int(Parameter::Port) as u16;
    Listeners::bind(&addresses, &directories, port).await.map_err(|error| error.to_string())
}

fn open_embedded(start: &Start, found: &Found, settings: &Settings) -> Result<Storage, String> {
    let dir = &start.directory;
    let device = settings::device(settings)?;
    let mut options = settings::embedded_options(start.segment_pages, settings, &device)?;
    directory::upgrade(dir)?;
    let volume = directory::volume_dir(dir);
    if *found != Found::Cluster {
        directory::begin(dir, DEFAULT_CONFIGURATION, DEFAULT_HBA_FILE)
            .map_err(|error| format!("could not make directory \"{}\": {error}", dir.display()))?;
    }
    options.shard.cipher = crate::encryption::cipher_of(dir)?;
    let open = if *found == Found::Cluster { EmbeddedCluster::open } else { EmbeddedCluster::create };
    let (volume, cluster) = open(&volume, options).map_err(|error| match error {
        redoubt_embedded::ClusterError::Lock(_) => {
            format!("directory \"{}\" is in use by another server", dir.display())
        }
        other => format!("directory \"{}\": {other}", dir.display()),
    })?;
    tracing::info!(shards = options.shards, %device, "storage nodes are open");
    let zones = EmbeddedCluster::nodes().map(|(node, zone)| (node, char::from(b'a' + zone.get()))).collect();
    let nodes = Some(cluster.shards());
    let stop = Box::new(|| cluster.shutdown().map_err(|error| format!("storage nodes: {error}")));
    Ok(Storage { volume, zones, nodes, stop })
}

pub(crate) fn open_engine(volume: &Volume, settings: &Settings) -> Result<Arc<Engine>, String> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|error| format!("no random numbers: {error}"))?;
    let pages = settings.int(Parameter::SharedBuffers) as usize;
    let volume: Arc<dyn PageVolume> = Arc::new(volume.clone());
    let engine = Engine::open(volume, pages, u64::from_le_bytes(bytes)).map_err(|error| error.to_string())?;
    engine.pool().check_redo(checks_redo(settings));
    Ok(engine)
}

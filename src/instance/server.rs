//! Starts a server from a data directory, and shuts it down.
//!
//! Nothing is modified until the directory, the settings and the port have been found usable. Every startup error is
//! one line.

use crate::datadir::access_rules;
use crate::datadir::credentials::Credentials;
use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::disk_space;
use crate::datadir::joining::Machine;
use crate::datadir::options::ServerOptions;
use crate::datadir::settings;
use crate::datadir::shared_config::{ConfigSyncLevel, SharedConfig};
use crate::error::{Context, Error, Result};
use crate::instance::health::{HealthProbe, InstanceStatus, ProbeFailure};
use crate::instance::history::{ConnectToWriterFn, HistoryRecording};
use crate::instance::metrics::MetricsServer;
use crate::instance::{caches, capacity, dry_run, metadata_watch, reload, web};
use crate::signals;
use redoubt_access::Engine;
use redoubt_buffer::PageVolume;
use redoubt_catalog::Catalog;
use redoubt_client::{ReadOnlyVolume, Volume};
use redoubt_node::ShardHandle;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_session::{Durability, Instance};
use redoubt_version::PostgresVersion;
use redoubt_wire::{AuthManager, ConnectionHost, Listeners};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::runtime::Runtime;

/// Checks that a server could start with these options and the cluster's configuration. It only synchronises the
/// configuration files, and changes nothing else.
pub(crate) fn check_can_start(start: &ServerOptions, found: &DirectoryState) -> Result<Settings> {
    SharedConfig::open(start)?.synchronise(ConfigSyncLevel::Receive)?;
    let (settings, _) = settings::load(start, found)?;
    settings::shard_options(&settings)?;
    settings::choose_io_method(&settings)?;
    let port = settings.int(Parameter::Port) as u16;
    for address in listen_addresses(&settings)? {
        std::net::TcpListener::bind((address, port)).context(format!("could not bind {address}:{port}"))?;
    }
    Ok(settings)
}

/// The callbacks through which a server calls administrative code in higher layers, such as the console's operations
/// and the health probes.
#[derive(Clone, Copy)]
pub(crate) struct AdminCallbacks {
    /// Executes a console request for the cluster in a directory.
    pub(crate) handle_console_operation: fn(&Path, &redoubt_console::Operation) -> Result<serde_json::Value>,
    pub(crate) connect_to_writer: ConnectToWriterFn,
    /// Updates the metrics that this module cannot compute itself because higher layers maintain them, such as the
    /// archiver's.
    pub(crate) update_metrics: fn(),
    pub(crate) evaluate_probe: fn(&InstanceStatus, HealthProbe) -> Result<(), ProbeFailure>,
    /// Checks that the server could restart, and returns the version that it would restart as.
    pub(crate) check_upgrade: fn() -> Result<String>,
    /// Starts the manager of the cluster's branches, which runs until the result is dropped.
    pub(crate) start_branch_manager: fn(&ServerOptions, &Arc<Instance>) -> Result<BranchManagerGuard>,
}

/// Ends the processes of a server's branches when it is dropped.
pub(crate) type BranchManagerGuard = Box<dyn Send + Sync>;

/// A server's settings and bound sockets, before it has storage.
pub(crate) struct BoundServer {
    pub(crate) settings: Settings,
    started: Instant,
    authenticator: Arc<AuthManager>,
    listeners: Listeners,
    metrics: Option<MetricsServer>,
    web_ports: web::WebPorts,
    admin_callbacks: AdminCallbacks,
    /// The runtime for accepting connections, signals and metrics. Connections run on separate threads, which the
    /// listeners provide.
    runtime: Runtime,
}

/// A fully assembled server, ready to serve clients.
pub(crate) struct Server {
    pub(crate) instance: Arc<Instance>,
    pub(crate) host: ConnectionHost,
    /// The volume that the server reads from while it is a reader. Used by the health probes.
    pub(crate) read_only_volume: Option<Arc<ReadOnlyVolume>>,
    _reload_thread_guard: std::sync::mpsc::Sender<()>,
    engine: Arc<Engine>,
    bound_server: BoundServer,
    history_recording: Option<HistoryRecording>,
    _caches: caches::CacheSaverThreads,
    _capacity_thread_guard: Option<std::sync::mpsc::Sender<()>>,
    _branch_manager_guard: BranchManagerGuard,
}

impl BoundServer {
    /// Loads the settings and binds the ports. `metrics_offset` is added to the metrics port. It and `name` are set
    /// only for an instance of a cluster with readers.
    pub(crate) fn bind(
        start: &ServerOptions,
        found: &DirectoryState,
        name: &str,
        metrics_offset: u16,
        admin_callbacks: AdminCallbacks,
    ) -> Result<Self> {
        let started = Instant::now();
        SharedConfig::open(start)?.synchronise(ConfigSyncLevel::PublishEdits)?;
        let (mut settings, rules) = settings::load(start, found)?;
        settings.set_internal(Parameter::InstanceName, name);
        settings::warn_about_unknown_settings(&settings);
        settings::warn_about_reserved_connections(&settings);
        dry_run::record_ports_in_use(&settings);
        if name.is_empty() {
            settings::check_autoscaling_disabled(&settings)?;
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            // The sessions of HTTP clients run on the runtime's blocking threads.
            .max_blocking_threads(settings.int(Parameter::MaxConnections) as usize + 64)
            .thread_stack_size(redoubt_wire::STACK_BYTES)
            .enable_all()
            .build()
            .map_err(Error::ThreadSpawn)?;
        let mut listeners = runtime.block_on(bind_listeners(&settings))?;
        let web_ports =
            runtime.block_on(async { web::WebPorts::bind(&mut listeners, &settings, metrics_offset) })?;
        let metrics = match settings.text(Parameter::MetricsAddress) {
            "" => None,
            address => Some(runtime.block_on(MetricsServer::bind(
                address,
                metrics_offset,
                &start.directory,
                admin_callbacks,
            ))?),
        };
        metadata_watch::start(&start.directory)?;
        super::damage::start_damage_recording(&start.directory)?;
        let authenticator = AuthManager::new(rules, settings.int(Parameter::MaxConnections) as usize);
        Ok(Self { settings, started, authenticator, listeners, metrics, web_ports, admin_callbacks, runtime })
    }

    /// Builds the server that runs sessions on an engine, from these settings and bound sockets.
    pub(crate) fn assemble(
        mut self,
        start: &ServerOptions,
        caches: &caches::CacheContext<'_>,
        engine: &Arc<Engine>,
        catalog: Arc<Catalog>,
        durability: Box<dyn Durability>,
    ) -> Result<Server> {
        if i64::from(adopt_postgres_version(start, engine)?.version_num())
            != self.settings.int(Parameter::ServerVersionNum)
        {
            // The settings were loaded before the PostgreSQL version was known, and their defaults depend on it.
            let mut settings = settings::load_settings(start, true)?;
            settings.set_internal(Parameter::InstanceName, self.settings.text(Parameter::InstanceName));
            self.settings = settings;
        }
        super::huge_pages::apply(&mut self.settings);
        redoubt_functions::memory::set_machine_limit(settings::max_memory_bytes(start));
        engine.pool().set_redo_check_enabled(is_redo_check_enabled(&self.settings));
        let _caches =
            caches::start_cache_threads(engine.pool(), caches, &self.settings).map_err(Error::ThreadSpawn)?;
        let instance = Instance::new(engine.clone(), catalog, self.settings.clone(), durability);
        instance.open_log_files()?;
        let recording = if self.web_ports.has_console() {
            HistoryRecording::start(
                &instance,
                engine,
                &start.directory,
                self.admin_callbacks.connect_to_writer,
            )
            .map(Some)
        } else {
            instance.start_sampling(None).map(|()| None)
        };
        let history_recording = recording.map_err(Error::ThreadSpawn)?;
        let history = history_recording.as_ref().map(|recording| recording.history.clone());
        instance.start_column_cache_refresh().map_err(Error::ThreadSpawn)?;
        let _reload_thread_guard = reload::start(start, &instance, &self.authenticator)?;
        let directory = start.directory.clone();
        let ident_file = self.settings.text(Parameter::IdentFile).to_owned();
        instance.set_configuration_reader(move || {
            settings::describe_configuration_files(&directory, &ident_file)
        });
        let directory = start.directory.clone();
        instance.set_disk_space_check(move |packed_bytes| {
            disk_space::check_space_for_page_writes(&directory, packed_bytes)
                .map_err(|error| error.to_string())
        });
        access_rules::lines_with_changed_meaning(&start.directory)
            .iter()
            .for_each(|line| tracing::warn!("{line}"));
        let credentials = Credentials::new(&start.directory);
        instance.set_access_key_binder(move |name, role| {
            redoubt_session::run_blocking(|| credentials.bind_keys_to_role(name, role))
                .map_err(|error| error.to_string())
        });
        let _branch_manager_guard = (self.admin_callbacks.start_branch_manager)(start, &instance)?;
        let mut host = self.listeners.create_connection_host(instance.clone(), self.authenticator.clone());
        self.runtime.block_on(async {
            self.web_ports.serve(&mut host, &start.directory, self.admin_callbacks, history)
        });
        let _capacity_thread_guard = capacity::start(engine.space(), &host, &self.settings)?;
        Ok(Server {
            read_only_volume: None,
            _reload_thread_guard,
            _capacity_thread_guard,
            _branch_manager_guard,
            instance,
            host,
            engine: engine.clone(),
            bound_server: self,
            history_recording,
            _caches,
        })
    }
}

impl Server {
    /// Serves clients until `ended` completes, then ends their sessions. `volume` is set once this instance is the
    /// writer.
    pub(crate) fn run(
        self,
        volume: Arc<OnceLock<Volume>>,
        nodes: Option<Vec<ShardHandle>>,
        ended: impl Future<Output = ()>,
    ) {
        self.run_and_drain(volume, nodes, ended, async {});
    }

    pub(crate) fn listeners(&self) -> &Listeners {
        &self.bound_server.listeners
    }

    /// Like [`Server::run`], but runs `drain` after clients stop being accepted and while sessions are still running.
    pub(crate) fn run_and_drain(
        self,
        volume: Arc<OnceLock<Volume>>,
        nodes: Option<Vec<ShardHandle>>,
        ended: impl Future<Output = ()>,
        drain: impl Future<Output = ()>,
    ) {
        let BoundServer { settings, started, runtime, listeners, metrics, .. } = self.bound_server;
        let (port, ready_after_ms) = (settings.int(Parameter::Port), started.elapsed().as_millis() as u64);
        tracing::info!(port, ready_after_ms, "ready to accept connections");
        let keeping = self.history_recording.map(|recording| recording.start_persisting(&volume));
        let serving = runtime.enter();
        let metrics = metrics.map(|metrics| {
            metrics.serve(volume, self.read_only_volume, nodes, self.engine, self.instance.clone())
        });
        drop(serving);
        let reloads = runtime.spawn(reload_on_sighup(self.instance.clone()));
        let workers = runtime.block_on(listeners.serve(self.host, ended));
        runtime.block_on(drain);
        reloads.abort();
        drop(metrics);
        let last_save = keeping.map(|keeping| keeping.stop());
        self.instance.shut_down();
        last_save.into_iter().for_each(|wait| wait());
        // Sessions end at their next interrupt check, and their uncommitted work is rolled back.
        drop(workers);
        runtime.shutdown_timeout(std::time::Duration::from_secs(10));
    }
}

/// Creates the catalogs of a new volume, or brings an existing volume's up to date.
pub(crate) fn prepare_catalogs(
    start: &ServerOptions,
    found: &DirectoryState,
    mode: ProcessMode,
    engine: &Engine,
) -> Result<()> {
    adopt_postgres_version(start, engine)?;
    redoubt_catalog::bootstrap(engine).context("initialisation failed")?;
    if *found == DirectoryState::HasCluster {
        return Ok(());
    }
    directory::finish_initialization(&start.directory, mode)
        .context(format!("could not finish directory \"{}\"", start.directory.display()))
}

/// Sets this process's PostgreSQL version to the volume's, or to the one chosen for a new volume.
fn adopt_postgres_version(start: &ServerOptions, engine: &Engine) -> Result<PostgresVersion> {
    let mut version = redoubt_catalog::postgres_version(engine)?;
    if version.is_none()
        && let Some(machine) = Machine::read(&start.directory)?
    {
        let chosen = machine.read_registry(&machine.open_store()?)?.postgres_version;
        version = Some(chosen.and_then(PostgresVersion::from_major).unwrap_or_default());
    }
    let version = version.or(start.postgres_version).unwrap_or_default();
    if let Some(wanted) = start.postgres_version.filter(|wanted| *wanted != version) {
        let remedy =
            if wanted > version { "see redoubt upgrade-postgres" } else { "leave out --postgres-version" };
        return Err(format!("the cluster is at PostgreSQL {version}, not {wanted}; {remedy}").into());
    }
    version.make_current();
    Ok(version)
}

/// Reloads the configuration on each SIGHUP, just as `pg_reload_conf` does.
async fn reload_on_sighup(instance: Arc<Instance>) {
    signals::on_reload(move || {
        let instance = instance.clone();
        tokio::task::spawn_blocking(move || instance.reload());
    })
    .await;
}

pub(crate) fn listen_addresses(settings: &Settings) -> Result<Vec<IpAddr>> {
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

fn is_redo_check_enabled(settings: &Settings) -> bool {
    settings.text(Parameter::WalConsistencyChecking) == "all"
}

async fn bind_listeners(settings: &Settings) -> Result<Listeners> {
    let (addresses, directories) = (listen_addresses(settings)?, socket_directories(settings));
    let port = settings.int(Parameter::Port) as u16;
    Listeners::bind(&addresses, &directories, port).await.map_err(Error::from)
}

pub(crate) fn open_engine(volume: &Volume, settings: &Settings) -> Result<Arc<Engine>> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).context("could not generate random numbers")?;
    let pages = settings.int(Parameter::SharedBuffers) as usize;
    let volume: Arc<dyn PageVolume> = Arc::new(volume.clone());
    let engine =
        Engine::open(super::damage::with_damage_recording(volume), pages, u64::from_le_bytes(bytes))?;
    engine.pool().set_redo_check_enabled(is_redo_check_enabled(settings));
    Ok(engine)
}

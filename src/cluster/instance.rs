//! `redoubt reader`: an instance of a cluster with readers. The router assigns its role.
//!
//! A reader is promoted to writer without a restart. For every other role change, the process re-executes itself.

use super::feed::{self, LogSource};
use super::link::{Request, RouterLink, RouterMessage};
use super::replay::{self, StreamReplayer};
use super::router_client::{self, RoleAssignment, WriterAssignment};
use super::state::{InstanceState, RestartReason};
use super::volume::LeaseCheckedDurability;
use super::writer_services::WriterServices;
use super::{manifests, restart, returning, stream};
use crate::backup::{archiving, cloning};
use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::members::{Cluster, MemberLock};
use crate::datadir::options::ServerOptions;
use crate::datadir::{metadata, supervisor_socket};
use crate::error::Result;
use crate::instance::caches::CacheContext;
use crate::instance::server::{self, AdminCallbacks, BoundServer, Server};
use crate::instance::storage::{NodeConnections, RunningStorage};
use crate::{program, signals};
use parking_lot::Mutex;
use redoubt_access::Engine;
use redoubt_archive::StopReason;
use redoubt_catalog::Catalog;
use redoubt_client::{MetadataStore, Volume};
use redoubt_page::Lsn;
use redoubt_quic::MemberName;
use redoubt_session::Instance;
use redoubt_session::cluster::{Cluster as _, Role};
use redoubt_session::settings::{Parameter, Settings};
use redoubt_version::PostgresVersion;
use redoubt_wire::HandedOverSessions;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;

/// A writer that gets no response from a quorum of storage nodes for this long gives up its role, so that another
/// machine can try.
const QUORUM_LOSS_TIMEOUT: Duration = Duration::from_secs(10);

/// An instance's command-line options. The router supplies the rest of its configuration.
pub(crate) struct Options {
    pub(crate) directory: PathBuf,
    pub(crate) id: Option<u16>,
    pub(crate) settings: Vec<String>,
    /// Whether the instance runs under a supervisor, and so stops when its standard input is closed.
    pub(crate) is_supervised: bool,
}

/// An instance's state, from its start until it exits or restarts.
struct RunningInstance {
    state: Arc<InstanceState>,
    server_options: ServerOptions,
    cluster: Cluster,
    instance_dir: PathBuf,
    nodes: NodeConnections,
    /// The writer's services and lock, once this instance is the writer.
    writer_services: Mutex<Option<(WriterServices, MemberLock)>>,
}

/// Runs an instance until it is signalled to stop.
pub(crate) fn run(options: &Options, services: AdminCallbacks) -> Result<()> {
    // Resolve the path now, because the binary may be replaced later.
    let binary = program::binary_path()?;
    let (link, RouterMessage::Admitted(admission)) =
        RouterLink::request(&options.directory, &Request::Join { id: options.id })?
    else {
        return Err("the router gave an unexpected answer".into());
    };
    let state = InstanceState::new(link, admission);
    let (assignments, own) = (router_client::start(&state), state.status().local_member);
    let instance_dir = options.directory.join(own.name());
    let _lock = MemberLock::acquire_exclusive(&instance_dir, own.name())?;
    let server_options = ServerOptions {
        directory: options.directory.clone(),
        port: Some(own.port),
        readers: state.join_response.readers,
        mode: if state.join_response.is_alone { ProcessMode::default() } else { ProcessMode::Processes },
        listen: state.join_response.listen.clone(),
        postgres_version: state.join_response.postgres_version.and_then(PostgresVersion::from_major),
        settings: [&state.join_response.settings[..], &options.settings].concat(),
        ..ServerOptions::default()
    };
    let found = directory::detect_state(&server_options.directory, ProcessMode::Processes)?;
    let front = BoundServer::bind(
        &server_options,
        &found,
        &own.name(),
        if state.join_response.is_alone { 0 } else { own.id - 1 },
        services,
    )?;
    let cluster = Cluster::read(&server_options.directory)?;
    let address = cluster.machine.as_ref().map_or(Ipv4Addr::LOCALHOST.into(), |machine| machine.address);
    state.update_status(|status| {
        status.local_member.address = Some(address);
        status.local_member.promotion_tier = Some(front.settings.int(Parameter::PromotionTier) as u8);
    });
    let nodes = NodeConnections::connect(&cluster)?
        .configure_for_server(options.is_supervised, Duration::from_millis(state.read_lease_ms()))?;
    let run = Arc::new(RunningInstance {
        state,
        server_options,
        cluster,
        instance_dir,
        nodes,
        writer_services: Mutex::default(),
    });
    let server = run.start_in_assigned_role(front, &found, assignments)?;
    if run.cluster.machine.is_some() {
        super::archive_visibility::start_archive_visibility_watcher(&options.directory, own.name())?;
    }
    match run.serve(server, options.is_supervised)? {
        None => return Ok(()),
        // Closing the link lets the router appoint the next writer now, rather than after the kernel has torn down this
        // process's memory.
        Some(RestartReason::StepDown) => run.state.router_link.close(),
        Some(RestartReason::Failed(_)) => {}
    }
    let mut again = std::process::Command::new(binary);
    again.args(std::env::args_os().skip(1)).args(options.id.is_none().then(|| format!("--id={}", own.id)));
    let _blocked = signals::preserve_reload_across_exec();
    Err(format!("could not start again: {}", again.exec()).into())
}

/// Keeps the writer up to date with which nodes store its segments, which changes when a node of a multi-machine
/// cluster is drained. Fails if the writer can reach etcd but not a quorum of storage nodes.
fn watch_nodes(
    state: &InstanceState,
    volume: &Volume,
    store: &dyn MetadataStore,
    follow_placement: impl Fn(&Volume) -> Result<()>,
) -> Result<()> {
    let mut begun = std::time::Instant::now();
    while volume.time_since_lease_confirmation().min(begun.elapsed()) < QUORUM_LOSS_TIMEOUT
        || state.status().members.len() < 2
        || metadata::check_writable(store).is_err()
    {
        // Without the metadata store, no other instance could take over, and this one could not restart.
        if follow_placement(volume).is_err() {
            begun = std::time::Instant::now();
        }
        std::thread::park_timeout(QUORUM_LOSS_TIMEOUT / 20);
    }
    Err("the storage nodes do not answer".into())
}

impl RunningInstance {
    fn start_in_assigned_role(
        self: &Arc<Self>,
        front: BoundServer,
        found: &DirectoryState,
        assignments: mpsc::Receiver<RoleAssignment>,
    ) -> Result<Server> {
        loop {
            let stream = match assignments.recv().map_err(|_| "the router has closed its link")? {
                RoleAssignment::Writer(lead) => return self.start_as_writer(front, found, lead),
                RoleAssignment::Reader(stream) => stream,
            };
            // If the writer exits before it responds, another assignment follows.
            if replay::send_hello(&stream, None)
                && let Ok((first, _)) = stream::read(&mut &*stream)
            {
                let pages = front.settings.int(Parameter::SharedBuffers) as usize;
                let volume = self.nodes.open_read_only()?;
                volume.attach_base_image(&cloning::base_image_opener(&self.server_options.directory))?;
                let replay = StreamReplayer::open_reader_engine(&self.state, first, volume.clone(), pages)?;
                let mut server = self.build_server(front, &replay.engine, replay.catalog.clone())?;
                server.read_only_volume = Some(volume);
                manifests::take_handover_manifest(&self.server_options.directory, &self.state, Role::Reader);
                if self.cluster.machine.is_some() {
                    // If this instance died as the writer, the one that it now follows archives its last commits.
                    archiving::mark_archiver_finished(&self.server_options.directory);
                }
                self.state.set_role(Role::Reader);
                let (run, instance) = (self.clone(), server.instance.clone());
                self.state.spawn_essential_thread("redoubt-replay", move || {
                    run.run_as_reader(&replay, stream, &instance, &assignments)
                });
                return Ok(server);
            }
        }
    }

    fn build_server(
        &self,
        front: BoundServer,
        engine: &Arc<Engine>,
        catalog: Arc<Catalog>,
    ) -> Result<Server> {
        let durability =
            Box::new(LeaseCheckedDurability { state: self.state.clone(), group_commit: OnceLock::new() });
        let server = front.assemble(
            &self.server_options,
            &CacheContext {
                directory: &self.instance_dir,
                writer_volume: self.state.writer_volume.clone(),
                writer_info: Some(self.state.clone()),
            },
            engine,
            catalog,
            durability,
        )?;
        server.instance.join_cluster(self.state.clone());
        server.instance.enable_distributed_queries(self.state.clone(), program::version());
        self.state.server.get_or_init(|| (server.instance.clone(), server.host.clone()));
        Ok(server)
    }

    /// Opens the volume, which fences the previous writer. Before anything is written, confirms that this instance is
    /// still the appointed writer. If another writer was appointed in the meantime, this instance's list of readers may
    /// be out of date.
    fn open_volume(
        &self,
        found: &DirectoryState,
        settings: &Settings,
    ) -> Result<(RunningStorage, LogSource)> {
        crate::backup::reservation::check_not_reserved(&self.cluster)?;
        let storage = self.nodes.open(found, self.state.join_response.segment_pages, Lsn::ZERO, settings)?;
        archiving::pin_unarchived_log(&storage.volume, settings)?;
        storage.volume.attach_base_image(&cloning::base_image_opener(&self.server_options.directory))?;
        let (log, state, volume) =
            (LogSource::new(&storage.volume), self.state.clone(), storage.volume.clone());
        if state.join_response.is_alone {
            volume.request_fencing_check();
            let (store, follower) = (self.cluster.metadata()?, self.nodes.placement_updater(settings));
            self.state.spawn_essential_thread("redoubt-nodes", move || {
                watch_nodes(&state, &volume, &*store, follower)
            });
        }
        self.state.complete_takeover(storage.volume.volume_epoch())?;
        Ok((storage, log))
    }

    fn start_as_writer(
        &self,
        front: BoundServer,
        found: &DirectoryState,
        lead: WriterAssignment,
    ) -> Result<Server> {
        let (storage, log) = self.open_volume(found, &front.settings)?;
        self.state.writer_volume.get_or_init(|| storage.volume.clone());
        let engine = server::open_engine(&storage.volume, &front.settings)?;
        engine.txns().set_min_remote_snapshot_lsn(Lsn::MAX);
        feed::start(&self.state, log, engine.txns(), &lead.reader_run_ids, lead.events, &front.settings);
        server::prepare_catalogs(&self.server_options, found, ProcessMode::Processes, &engine)?;
        let server = self.build_server(front, &engine, Catalog::new())?;
        self.become_writer(storage, &engine, &server.instance)?;
        Ok(server)
    }

    /// Replays the streams of successive writers until this instance is promoted.
    fn run_as_reader(
        &self,
        replay: &StreamReplayer,
        mut stream: Arc<UnixStream>,
        instance: &Arc<Instance>,
        assignments: &mpsc::Receiver<RoleAssignment>,
    ) -> Result<()> {
        let lead = loop {
            replay.follow_stream(&stream, instance)?;
            stream = match assignments.recv().map_err(|_| "the writer has disconnected this reader")? {
                RoleAssignment::Reader(stream) => stream,
                RoleAssignment::Writer(lead) => break lead,
            };
            replay::send_hello(&stream, Some(self.state.vdl()));
        };
        let begun_ms = self.state.now_ms();
        let (storage, log) = self.open_volume(&DirectoryState::HasCluster, &instance.settings())?;
        replay.apply_final_records(
            &log.read_encoded_records(self.state.vdl(), log.lsn_at_open)?,
            log.lsn_at_open,
        )?;
        feed::start(
            &self.state,
            log,
            replay.engine.txns(),
            &lead.reader_run_ids,
            lead.events,
            &instance.settings(),
        );
        self.state.writer_volume.get_or_init(|| storage.volume.clone());
        replay.engine.txns().set_min_remote_snapshot_lsn(Lsn::MAX);
        replay.engine.promote()?;
        // The previous writer may have run an older release.
        server::prepare_catalogs(
            &self.server_options,
            &DirectoryState::HasCluster,
            ProcessMode::Processes,
            &replay.engine,
        )?;
        replay.catalog.invalidate(self.state.vdl());
        self.become_writer(storage, &replay.engine, instance)?;
        tracing::info!(target: "event::failover", after_ms = self.state.now_ms() - begun_ms, "promoted");
        Ok(())
    }

    fn become_writer(
        &self,
        storage: RunningStorage,
        engine: &Arc<Engine>,
        instance: &Arc<Instance>,
    ) -> Result<()> {
        let home = self.cluster.member_dir(MemberName::Writer);
        let lock = MemberLock::acquire_or_share(&home)?;
        manifests::take_handover_manifest(&self.server_options.directory, &self.state, Role::Writer);
        let writing = WriterServices::start(storage, engine, instance, &self.server_options, &home)?;
        *self.writer_services.lock() = Some((writing, lock));
        instance.end_recovery();
        self.state.set_role(Role::Writer);
        returning::start(&self.state);
        Ok(())
    }

    /// Returns what stopping this writer means for the cluster: a pause, a final shutdown, or a resignation in favour
    /// of another instance.
    fn stop_reason(&self) -> StopReason {
        let status = self.state.status();
        let has_others = status.members.iter().any(|member| member.id != status.local_member.id);
        match (supervisor_socket::is_listening(&self.server_options.directory), has_others) {
            (true, false) => StopReason::ClusterPause,
            (false, _) if !has_others || self.cluster.machine.is_none() => StopReason::ClusterShutdown,
            _ => StopReason::ShutdownRequested,
        }
    }

    /// Serves clients until the instance stops. Returns the reason for a restart, or `None` for a normal stop.
    fn serve(&self, server: Server, owned: bool) -> Result<Option<RestartReason>> {
        let (instance, host, mut watched) =
            (server.instance.clone(), server.host.clone(), self.state.restart_reason.subscribe());
        let mut end = None;
        server.run(self.state.writer_volume.clone(), None, async {
            end = tokio::select! {
                biased;
                () = signals::wait_for_stop_signal(owned) => None,
                end = watched.wait_for(Option::is_some) => end.ok().and_then(|end| end.clone()),
            };
            self.state.is_stopping.store(true, Ordering::SeqCst);
            match &end {
                None => tracing::info!("stopping"),
                Some(RestartReason::Failed(reason)) => {
                    tracing::warn!(target: "event::restart", reason, "starting again");
                    instance.terminate_snapshot_holders();
                }
                Some(RestartReason::StepDown) => {
                    let HandedOverSessions { sessions, manifest } =
                        restart::detach_sessions_for_handover(&host).await;
                    for (socket, session) in sessions {
                        if let Err(error) = router_client::hand_over_session(&self.state, socket, &session) {
                            tracing::warn!(%error, "a session could not be handed to the router");
                        }
                    }
                    let sessions_moved = manifest.session_count();
                    manifests::publish_manifest(&self.server_options.directory, &self.state, manifest);
                    if self.state.writer_volume.get().is_some() {
                        tracing::info!(target: "event::failover", sessions_moved, "stepping down");
                    } else {
                        tracing::info!(target: "event::restart", sessions_moved, "stepping down");
                    }
                }
            }
        });
        if let Some((writing, _lock)) = self.writer_services.lock().take() {
            match end {
                // Its records and its archive are left to the next writer.
                Some(RestartReason::Failed(_)) => drop(writing),
                _ => {
                    archiving::stop_archiver(if end.is_some() {
                        StopReason::Handover
                    } else {
                        self.stop_reason()
                    });
                    writing.stop()?;
                }
            }
        }
        Ok(end)
    }
}

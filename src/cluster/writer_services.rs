//! The services that run only on the writer, in every topology.

use crate::backup::{archiving, branch, cloning};
use crate::datadir::control::ControlSocket;
use crate::datadir::options::ServerOptions;
use crate::error::{Context, Error, Result};
use crate::instance::copies::PageCopyChecker;
use crate::instance::reclaimer::SpaceReclaimerHandle;
use crate::instance::reload;
use crate::instance::reports::{EmbeddedNodeDamage, WriterStatus};
use crate::instance::storage::RunningStorage;
use redoubt_access::Engine;
use redoubt_session::Instance;
use redoubt_session::branch_access::BranchMode;
use redoubt_session::settings::Parameter;
use std::path::Path;
use std::sync::Arc;

/// The running services of a writer.
pub(crate) struct WriterServices {
    storage: RunningStorage,
    control_socket: ControlSocket,
    reclaimer: SpaceReclaimerHandle,
    copy_checker: Arc<PageCopyChecker>,
}

impl WriterServices {
    /// Cleans up after the previous writer and starts the services. No session may be writing yet.
    pub(crate) fn start(
        storage: RunningStorage,
        engine: &Arc<Engine>,
        instance: &Arc<Instance>,
        start: &ServerOptions,
        home: &Path,
    ) -> Result<Self> {
        let (volume, zones, io_method) =
            (storage.volume.clone(), storage.node_zones.clone(), storage.io_method.clone());
        let patience_s = instance.settings().int(Parameter::DiskFullNotice) as u64;
        volume.set_disk_full_timeout(std::time::Duration::from_secs(patience_s));
        apply_commit_timestamp_setting(engine, instance)?;
        branch::mark_replication_slots_if_branched(engine, instance)?;
        if let Err(error) = instance.recover_sequences() {
            tracing::warn!(error = error.message(), "sequences were not advanced past their reserved values");
        }
        let swept = if volume.is_recovering() {
            instance.reserve_orphaned_temporary_schemas()
        } else {
            instance.drop_orphaned_temporary_objects()
        };
        if let Err(error) = swept {
            tracing::warn!(error = error.message(), "could not drop temporary tables left by a crash");
        }
        // Snapshots see a commit only once it is durable, and each step must see the previous one.
        volume.wait_durable_blocking(engine.txns().last_commit_lsn())?;
        migrate_catalogs(instance)?;
        volume.wait_durable_blocking(engine.txns().last_commit_lsn())?;
        instance.start_autovacuum().map_err(Error::ThreadSpawn)?;
        instance.start_subscriptions().map_err(Error::ThreadSpawn)?;
        let ends_pause = std::env::var_os(crate::program::ENDS_PAUSE_ENV_VAR).is_some();
        instance.start_cron(ends_pause).map_err(Error::ThreadSpawn)?;
        if instance.cluster().is_some() {
            reload::reload_archive_settings(start, instance);
        }
        // A branch starts its own archiver. It fetches only what it reads, and is never detached.
        if BranchMode::current().is_none() {
            archiving::start(&volume, instance, &start.directory)?;
            cloning::start_clone_maintenance_thread(&volume, engine.pool(), &start.directory)?;
        }
        crate::managed_branches::serve_requests();
        crate::instance::catalog_copy::serve_catalog_copy_requests(home, engine);
        let copy_checker = PageCopyChecker::start(&volume, engine.pool(), instance, &start.directory)?;
        crate::instance::checks::serve_request_socket(start, instance, Some(Arc::downgrade(&copy_checker)));
        let (port, nodes) = (instance.settings().int(Parameter::Port), storage.embedded_shards.clone());
        let txns = engine.txns().clone();
        Ok(Self {
            storage,
            copy_checker,
            reclaimer: SpaceReclaimerHandle::start(
                engine.clone(),
                volume.clone(),
                start.directory.clone(),
                nodes.is_some(),
            )
            .map_err(Error::ThreadSpawn)?,
            control_socket: ControlSocket::serve(home, move || WriterStatus {
                io_method: io_method.clone(),
                embedded_nodes: nodes.as_deref().map(EmbeddedNodeDamage::collect),
                lost_slots: txns.change_log_summary().lost_slots,
                origin_error: cloning::last_error(),
                ..WriterStatus::collect(&volume, &zones, port as u16, archiving::current_status())
            }),
        })
    }

    /// Stops the services. Call this after all sessions have ended.
    pub(crate) fn stop(self) -> Result<()> {
        drop(self.control_socket);
        drop(self.copy_checker);
        self.reclaimer.stop();
        // A clean stop must flush the asynchronous commits to the log.
        self.storage.volume.send_buffered_records();
        archiving::stop_archiver(redoubt_archive::StopReason::ClusterShutdown);
        (self.storage.stop_callback)()
    }
}

/// Applies `track_commit_timestamp`. If it is off, damaged timestamps do not prevent the writer from starting.
fn apply_commit_timestamp_setting(engine: &Engine, instance: &Instance) -> Result<()> {
    let settings = instance.settings();
    let is_on = settings.bool(Parameter::TrackCommitTimestamp);
    let kept_xids = is_on.then(|| settings.int(Parameter::AutovacuumFreezeMaxAge) as u64);
    match engine.txns().configure_commit_timestamps(kept_xids) {
        Err(error) if !is_on => {
            tracing::warn!(error = error.message(), "old commit timestamps were not discarded");
            Ok(())
        }
        tracked => tracked.context("track_commit_timestamp is on"),
    }
}

/// Migrates the object definitions in the catalogs to the current format. It runs on a thread with a session's stack
/// size, because the definitions were created in a session, so that size is known to be enough for them.
fn migrate_catalogs(instance: &Arc<Instance>) -> Result<()> {
    let (instance, thread) =
        (instance.clone(), std::thread::Builder::new().stack_size(redoubt_wire::STACK_BYTES));
    let bound = thread.spawn(move || instance.migrate()).map_err(Error::ThreadSpawn)?.join();
    bound
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        .context("the catalogs could not be migrated")
}

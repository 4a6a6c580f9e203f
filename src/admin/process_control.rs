//! `redoubt stop` and `reload`: sends signals to the processes that run in a data directory.

use crate::admin::status::Status;
use crate::backup::archiving;
use crate::datadir::control;
use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::options::ServerOptions;
use crate::datadir::process_discovery::{self, Process, ProcessKind};
use crate::datadir::settings;
use crate::datadir::supervisor_socket::{self, Request, SupervisorInfo};
use crate::datadir::topology::{DataDirectory, Topology};
use crate::error::{Context, Error, Result};
use redoubt_quic::MemberName;
use redoubt_session::settings::Settings;
use redoubt_version::PostgresVersion;
use rustix::process::Signal;
use std::path::Path;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Stops all processes of a data directory, including those started by hand, one kind at a time. Each kind needs the
/// later kinds until it exits, so `waits` = false skips only the wait for the last kind.
pub(crate) fn stop(dir: &Path, is_immediate: bool, waits: bool, limit: Duration) -> Result<()> {
    let is_multi_machine = matches!(Topology::detect(dir), Ok(Topology::MultiMachine(_)));
    let found = find_processes(dir).inspect_err(|_| {
        if !is_multi_machine && !process_discovery::is_running(dir) {
            warn_if_writer_died(dir);
        }
    });
    let (mut processes, begun) = (found?, Instant::now());
    let earlier_gap = archiving::unarchived_stop_time(dir);
    mark_writer_as_supervised(dir, &mut processes);
    if is_immediate {
        processes.iter().try_for_each(|process| process.signal(Signal::KILL))?;
    }
    let last_signalled =
        processes.iter().map(|process| process.kind).rfind(|kind| *kind != ProcessKind::Supervised);
    for stage in processes.chunk_by(|a, b| a.kind == b.kind) {
        for process in stage.iter().filter(|process| process.kind != ProcessKind::Supervised) {
            process.signal(Signal::TERM)?;
        }
        if !waits && Some(stage[0].kind) >= last_signalled {
            break;
        }
        while let Some(left) = stage.iter().find(|process| process.is_alive()) {
            if begun.elapsed() > limit {
                return Err(Error::Unavailable(format!(
                    "process {} has not stopped within {} s; run this again, or kill it with --mode immediate",
                    left.pid,
                    limit.as_secs()
                )));
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }
    // On several machines, a writer elsewhere may have closed a gap that an earlier stop left.
    let gap = archiving::unarchived_stop_time(dir);
    let is_stale = gap == earlier_gap && is_multi_machine;
    if waits && gap.is_some() && !is_stale {
        tracing::warn!(
            "the last commits could not be archived, and a restore would lack them; see the server's log. \
             The next writer archives them"
        );
    } else if waits {
        warn_if_writer_died(dir);
    }
    Ok(())
}

/// Warns if the last writer of a directory in which nothing runs has not finished archiving.
fn warn_if_writer_died(dir: &Path) {
    if archiving::has_unfinished_archiver(dir) {
        tracing::warn!(
            "the writer did not stop cleanly, so a restore may lack its last commits. The next writer archives them"
        );
    }
}

/// If the writer is an instance that was started by hand, marks it as supervised so that `redoubt start` stops it.
/// Otherwise it would be stopped earlier, with the other instances started by hand, and would step down and wait for a
/// new writer.
fn mark_writer_as_supervised(dir: &Path, processes: &mut [Process]) {
    if processes.iter().any(|process| process.kind == ProcessKind::Server) {
        let writers = process_discovery::list_processes(&dir.join(MemberName::Writer.to_string()));
        for process in processes.iter_mut().filter(|process| process.is_manually_added_instance()) {
            if writers.iter().any(|writer| writer.pid == process.pid) {
                process.kind = ProcessKind::Supervised;
            }
        }
        processes.sort_by_key(|process| process.kind);
    }
}

/// Makes the instances reload their configuration. Fails if the directory's configuration files do not load. `limit` is
/// how long to wait for a server that is still starting.
pub(crate) fn reload(dir: &Path, limit: Duration) -> Result<()> {
    let (mut servers, begun) = (find_processes(dir)?, Instant::now());
    servers.retain(|process| process.kind <= ProcessKind::Server);
    if servers.is_empty() {
        return Err("only storage nodes run here, and they read their settings when they start".into());
    }
    // A server that is still starting keeps the signal for later, and could not confirm the reload.
    while !servers.iter().all(|server| server.has_handler_for(Signal::HUP)) {
        if begun.elapsed() > limit {
            return Err(Error::Unavailable(
                "the server is still starting; try again when it is ready".into(),
            ));
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
    servers.iter().try_for_each(|server| server.signal(Signal::HUP))?;
    let status = query_status_unless_hung(dir).context("the signal was sent, but has had no effect yet")?;
    let loaded = load_settings(dir, &status);
    loaded
        .context("the server keeps its current settings")?
        .iter()
        .for_each(settings::warn_about_unknown_settings);
    for name in status.settings_pending_restart(dir) {
        tracing::warn!("parameter \"{name}\" cannot be changed without restarting the server");
    }
    Ok(())
}

/// Returns the cluster's status, which is empty if the server is still starting. Fails if the writer or the standby
/// hangs, or a process that passes the signal on to it.
fn query_status_unless_hung(dir: &Path) -> Result<Status> {
    let Ok(directory) = DataDirectory::read(dir) else { return Ok(Status::default()) };
    let status = match Status::query(&directory) {
        Err(error @ Error::NoResponse(_)) => return Err(error),
        status => status.unwrap_or_default(),
    };
    if status.router_hangs {
        return Err(Error::NoResponse("the router"));
    }
    if status.writer.is_none() && control::is_hung(&directory.member_dir(MemberName::Writer)) {
        return Err(Error::NoResponse("the writer"));
    }
    match supervisor_socket::send_supervisor_request::<SupervisorInfo>(dir, &Request::Describe) {
        Err(error @ Error::NoResponse(_)) => Err(error),
        _ => Ok(status),
    }
}

/// Returns the settings that the directory's server would have after a reload, or `None` if no server is running. Only
/// for command-line use, because it sets this process's PostgreSQL version.
pub(super) fn load_settings(dir: &Path, status: &Status) -> Result<Option<Settings>> {
    let server = process_discovery::list_processes(dir)
        .into_iter()
        .rfind(|process| process.kind <= ProcessKind::Server);
    let Some(server) = server else { return Ok(None) };
    let start = ServerOptions {
        directory: dir.into(),
        settings: server.command_line_settings(),
        ..ServerOptions::default()
    };
    let load = |version: PostgresVersion| {
        version.make_current();
        settings::reload(&start).map(|(settings, _)| Some(settings))
    };
    match status
        .local_or_remote_writer()
        .and_then(|writer| PostgresVersion::from_major(writer.postgres_version?))
    {
        Some(version) => load(version),
        // Only a writer reports its version, so try them all.
        None => PostgresVersion::ALL.into_iter().map(load).reduce(Result::or).expect("there are versions"),
    }
}

fn find_processes(dir: &Path) -> Result<Vec<Process>> {
    if directory::detect_state(dir, ProcessMode::detect(dir).unwrap_or_default())? == DirectoryState::Empty {
        return Err(Error::NoCluster(dir.into()));
    }
    let processes = process_discovery::list_processes(dir);
    if !processes.is_empty() {
        return Ok(processes);
    }
    Topology::detect(dir)?;
    if process_discovery::is_running(dir) {
        return Err(
            "the server's process cannot be seen from here; run this as its user, in its container".into()
        );
    }
    Err(Error::no_server_running(dir))
}

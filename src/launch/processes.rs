//! `redoubt start --processes`: a cluster of real processes on this machine, six storage nodes and a writer or several
//! instances, owned by this one.
//!
//! It stays in the foreground, and stops everybody when it is told to stop. With readers it starts an instance again that has
//! failed. Any other member may be killed and started again by hand; the log says how.

use crate::cluster::scaling::Wanted;
use crate::cluster::{self, Router, RouterHandle};
use crate::datadir::directory::{self, Found, Mode};
use crate::datadir::joining::Machine;
use crate::datadir::members::{Cluster, NodeEntry};
use crate::datadir::options::Start;
use crate::datadir::{control, settings};
use crate::error::{Context, Error, Result};
use crate::instance::server;
use crate::launch::owner::Owner;
use crate::{program, signals};
use redoubt_io::{DirectoryLock, LockError};
use redoubt_quic::MemberName;
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// How long members have to stop by themselves.
const STOP_LIMIT: Duration = Duration::from_secs(20);
/// Before an instance that has failed is started again: the promotion has the processors first.
const RESTART_AFTER: Duration = Duration::from_millis(300);
/// How often it is looked whether the writer is ready, or somebody has ended.
const LOOK: Duration = Duration::from_millis(50);

/// Starts a whole cluster.
pub(crate) fn run(start: &Start) -> Result<()> {
    let found = directory::examine(&start.directory, Mode::Processes)?;
    let settings = server::check_start(start, &found)?;
    let router = (start.readers > 0 || settings::is_scaling(&settings))
        .then(|| Router::bind(start, &settings))
        .transpose()?;
    let wanted = router.as_ref().and_then(Router::wanted);
    let (cluster, _lock) = prepare(&start.directory, &found)?;
    let router = router.map(|router| router.spawn(&start.directory)).transpose();
    let router = router.context("could not start the router")?;
    Members::start(start, &cluster, router)?.attend(start, &cluster, wanted)
}

/// Runs the router and the instance of one machine among several.
pub(crate) fn run_machine(start: &Start, machine: &Machine) -> Result<()> {
    let found = directory::examine(&start.directory, Mode::Processes)?;
    let settings = server::check_start(start, &found)?;
    settings::refuse_scaling(&settings)?;
    let (cluster, _lock) = prepare(&start.directory, &found)?;
    let router = cluster::machine::spawn(start, machine, &cluster.identity(MemberName::Writer)?, &settings);
    Members::start(start, &cluster, Some(router?))?.attend(start, &cluster, None)
}

/// Takes the directory, and initialises it when it is new: certificates and description here, the volume by the writer.
fn prepare(directory: &Path, found: &Found) -> Result<(Cluster, DirectoryLock)> {
    if *found != Found::Cluster {
        directory::begin(directory)
            .context(format!("could not make directory \"{}\"", directory.display()))?;
    }
    let lock = DirectoryLock::acquire(directory).map_err(|error| match error {
        LockError::Held { .. } => Error::InUse(directory.into()),
        other => other.into(),
    })?;
    let cluster = match found {
        Found::Cluster => Cluster::read(directory)?,
        Found::Empty | Found::Unfinished => Cluster::make(directory)?,
    };
    Ok((cluster, lock))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owned {
    Member(MemberName),
    Instance(u16),
}

impl std::fmt::Display for Owned {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Member(member) => member.fmt(f),
            Self::Instance(id) => write!(f, "instance-{id}"),
        }
    }
}

/// The processes this one owns.
struct Members {
    binary: PathBuf,
    running: Vec<(Owned, Child)>,
    router: Option<RouterHandle>,
}

impl Members {
    fn start(start: &Start, cluster: &Cluster, router: Option<RouterHandle>) -> Result<Self> {
        let binary = program::binary()?;
        let id = cluster.machine.as_ref().map_or(1, |machine| machine.id);
        let first = match router {
            Some(_) => (Owned::Instance(id), instance_line(start, id)),
            None => (Owned::Member(MemberName::Writer), writer_line(start)),
        };
        let mut members = Self { binary, running: Vec::new(), router };
        let nodes = cluster
            .nodes
            .iter()
            .map(|entry| (Owned::Member(MemberName::Node(entry.node())), node_line(start, entry)));
        for (member, line) in nodes.filter(|_| cluster.machine.is_none()).chain([first]) {
            members.spawn(member, &line).inspect_err(|_| members.stop())?;
        }
        Ok(members)
    }

    fn spawn(&mut self, member: Owned, arguments: &[String]) -> Result<()> {
        let binary = &self.binary;
        let shown: Vec<String> = arguments.iter().map(|argument| quoted(argument)).collect();
        tracing::info!("{member}: {} {}", quoted(&binary.display().to_string()), shown.join(" "));
        let spawned = Command::new(binary)
            .args(arguments)
            .arg("--owned")
            // Held open as long as this process lives; a member whose owner has gone stops.
            .stdin(Stdio::piped())
            // A Ctrl-C is for this process, which stops the members in their order.
            .process_group(0)
            .spawn();
        self.running.push((member, spawned.context(format!("{member} could not be started"))?));
        Ok(())
    }

    /// Waits for the end of this process's time, and says who has ended before.
    fn attend(mut self, start: &Start, cluster: &Cluster, wanted: Option<Wanted>) -> Result<()> {
        let reloads = signals::reloads_until_stop().map_err(Error::Threads)?;
        let owner = Owner::serve(start)?;
        let writer_home = cluster.member_dir(MemberName::Writer);
        // Readers come when there is a volume.
        let mut due: Vec<_> = (2..=start.readers + 1).map(|id| (id, Instant::now())).collect();
        let mut was_ready = cluster.machine.is_some();
        loop {
            std::thread::park_timeout(LOOK);
            match reloads.try_recv() {
                Ok(()) if was_ready => self.reload(),
                Ok(()) | Err(mpsc::TryRecvError::Empty) => {}
                Err(mpsc::TryRecvError::Disconnected) => break,
            }
            for (id, call) in owner.restarts.try_iter() {
                call.answer(cluster.node(id).and_then(|entry| self.restart_node(start, entry)));
            }
            was_ready = was_ready || control::is_there(&writer_home);
            for (member, status) in self.reap() {
                if wanted.is_some() && matches!(member, Owned::Instance(_)) && status.success() {
                    was_ready = true;
                    continue;
                }
                if let Owned::Instance(id) = member
                    && was_ready
                    && !status.success()
                {
                    tracing::warn!("{member} has ended: {}; it is started again", describe(status));
                    due.push((id, Instant::now() + RESTART_AFTER));
                    continue;
                }
                tracing::warn!("{member} has ended: {}; it is not started again", describe(status));
                if !was_ready && !status.success() {
                    self.stop();
                    return Err(format!("{member} ended while the cluster was starting").into());
                }
            }
            if let Some(wanted) = &wanted {
                self.follow(wanted, &mut due);
            }
            due.retain_mut(|(id, at)| {
                if !was_ready || Instant::now() < *at {
                    return true;
                }
                *at = Instant::now() + RESTART_AFTER;
                self.spawn(Owned::Instance(*id), &instance_line(start, *id))
                    .inspect_err(|error| tracing::error!("{error}"))
                    .is_err()
            });
        }
        tracing::info!("stopping the cluster");
        // The writer learns from this that no other follows it.
        drop(owner);
        self.stop();
        Ok(())
    }

    /// Stops the instances that are not wanted, and makes those due that are missing.
    fn follow(&mut self, wanted: &Wanted, due: &mut Vec<(u16, Instant)>) {
        let mut missing = wanted.lock().clone();
        for (member, child) in &mut self.running {
            if matches!(member, Owned::Instance(id) if !missing.remove(id)) {
                drop(child.stdin.take());
            }
        }
        due.retain(|(id, _)| missing.remove(id));
        due.extend(missing.into_iter().map(|id| (id, Instant::now())));
    }

    fn restart_node(&mut self, start: &Start, entry: &NodeEntry) -> Result<()> {
        let node = Owned::Member(MemberName::Node(entry.node()));
        let at = self.running.iter().position(|(member, _)| *member == node);
        let old = self
            .running
            .remove(at.ok_or(format!("{node} was started by hand; restart the cluster instead"))?);
        // Apart from the others, whose ends must not go unnoticed meanwhile.
        Self { binary: self.binary.clone(), running: vec![old], router: None }.stop();
        self.spawn(node, &node_line(start, entry))
    }

    /// Passes SIGHUP on.
    fn reload(&self) {
        self.router.iter().for_each(RouterHandle::reload);
        for (_, child) in
            self.running.iter().filter(|(member, _)| *member == Owned::Member(MemberName::Writer))
        {
            let _ended = kill_process(Pid::from_child(child), Signal::HUP);
        }
    }

    /// Takes those who have ended off the list.
    fn reap(&mut self) -> Vec<(Owned, ExitStatus)> {
        let mut ended = Vec::new();
        self.running.retain_mut(|(member, child)| match child.try_wait() {
            Ok(Some(status)) => {
                ended.push((*member, status));
                false
            }
            Ok(None) | Err(_) => true,
        });
        ended
    }

    /// Stops the writer, then the nodes: what it still has to say is heard.
    fn stop(&mut self) {
        self.router.iter().for_each(RouterHandle::wind_down);
        self.stop_those(|member| !matches!(member, Owned::Member(MemberName::Node(_))));
        self.stop_those(|_| true);
    }

    fn stop_those(&mut self, wanted: impl Fn(Owned) -> bool) {
        for (_, child) in self.running.iter_mut().filter(|(member, _)| wanted(*member)) {
            // Closing its standard input tells it to stop.
            drop(child.stdin.take());
        }
        let deadline = std::time::Instant::now() + STOP_LIMIT;
        while self.running.iter().any(|(member, _)| wanted(*member)) && std::time::Instant::now() < deadline {
            self.reap();
            std::thread::park_timeout(LOOK);
        }
        for (member, child) in self.running.iter_mut().filter(|(member, _)| wanted(*member)) {
            tracing::warn!("{member} did not stop in time and is killed");
            let _ = child.kill();
            let _ = child.wait();
        }
        self.running.retain(|(member, _)| !wanted(*member));
    }
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// The arguments that start a node by hand.
fn node_line(start: &Start, entry: &NodeEntry) -> Vec<String> {
    let directory = start.directory.display().to_string();
    let (id, zone) = (entry.id.to_string(), entry.zone.to_string());
    let mut line = ["node", "-D", &directory, "--id", &id, "--zone", &zone].map(String::from).to_vec();
    add_settings(&mut line, start);
    line
}

/// The arguments that start the writer by hand.
fn writer_line(start: &Start) -> Vec<String> {
    let mut line: Vec<String> =
        ["writer", "-D", &start.directory.display().to_string()].map(String::from).to_vec();
    if let Some(port) = start.port {
        line.extend(["-p".into(), port.to_string()]);
    }
    for address in &start.listen {
        line.extend(["--listen".into(), address.to_string()]);
    }
    if let Some(pages) = start.segment_pages {
        line.extend(["--segment-pages".into(), pages.to_string()]);
    }
    add_settings(&mut line, start);
    line
}

/// An instance has its settings from the router.
fn instance_line(start: &Start, id: u16) -> Vec<String> {
    ["reader", "-D", &start.directory.display().to_string(), "--id", &id.to_string()]
        .map(String::from)
        .to_vec()
}

fn add_settings(line: &mut Vec<String>, start: &Start) {
    for setting in &start.settings {
        line.extend(["-c".into(), setting.clone()]);
    }
}

/// An argument as a shell takes it.
fn quoted(argument: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !argument.is_empty() && argument.chars().all(plain) {
        return argument.to_owned();
    }
    format!("'{}'", argument.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn lines_can_be_pasted() {
        let check = |argument: &str, expect: &str| assert_eq!(quoted(argument), expect);
        check("/data/node-1", "/data/node-1");
        check("work_mem=64MB", "work_mem=64MB");
        check("a b", "'a b'");
        check("it's", "'it'\\''s'");
        check("", "''");
    }
}

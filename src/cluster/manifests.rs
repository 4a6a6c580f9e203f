//! An instance that steps down leaves a [`Manifest`] of its sessions in the metadata store, where the next one is sure to find it
//! before it serves. That one replaces it by a report for `redoubt ctl`. The sessions themselves go through the routers.
//!
//! No change of roles depends on this. Without a manifest there is no report, and sessions that listen or have advisory locks end.

use super::Overview;
use super::state::State;
use crate::datadir::metadata;
use crate::error::Result;
use redoubt_client::{MetadataStore, newest_epoch};
use redoubt_session::cluster::{Cluster as _, Goal, Member, Role};
use redoubt_session::settings::Parameter;
use redoubt_wire::{Manifest, MoveReport};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const LOOK: Duration = Duration::from_millis(20);
/// How long a command waits for a report. None comes while the store takes no writes.
const REPORT_LIMIT: Duration = Duration::from_secs(120);
/// Before a report is written again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
enum Entry {
    /// It is good in one volume epoch: the next for a writer, the same for a reader. After that, a run that did not take it may
    /// have granted its locks.
    Left {
        for_epoch: u64,
        manifest: Manifest,
    },
    /// Only one run may take a manifest: a second could not know which locks the first has granted.
    Taken {
        run: u64,
    },
    Done {
        run: u64,
        report: Option<MoveReport>,
    },
}

/// For an instance that has given its sessions to the router.
pub(super) fn leave(dir: &Path, state: &State, manifest: Manifest) {
    if let Err(error) = try_leave(dir, state, manifest) {
        tracing::warn!(%error, "the next instance is not told of the sessions; those that listen or have advisory locks end");
    }
}

/// For an instance that is about to take a role.
pub(super) fn take(dir: &Path, state: &Arc<State>, role: Role) {
    if let Err(error) = try_take(dir, state, role) {
        tracing::warn!(%error, "sessions that listen or have advisory locks will end");
    }
}

/// Waits until an instance has continued the sessions that were left for it. Nothing if either is of release 0.4.0.
pub(crate) fn report(dir: &Path, next: &Member) -> Option<MoveReport> {
    let (store, begun) = (metadata::open(dir).ok()?, Instant::now());
    while begun.elapsed() < REPORT_LIMIT {
        match read(&store, &key(next.role, next.id)).ok()??.1 {
            Entry::Done { run, report } if run == next.run => return report,
            Entry::Taken { run } if run == next.run => std::thread::park_timeout(LOOK),
            _ => return None,
        }
        Overview::of(dir).ok()?.instances?.iter().find(|member| member.run == next.run)?;
    }
    None
}

fn try_leave(dir: &Path, state: &State, manifest: Manifest) -> Result<()> {
    let (store, own) = (metadata::open(dir)?, state.status().own);
    let (key, for_epoch) =
        (key(own.role, own.id), epoch(&store, state)? + u64::from(own.role == Role::Writer));
    let revision = store.read(&key)?.map(|stored| stored.revision);
    write(&store, &key, revision, &Entry::Left { for_epoch, manifest }).map(drop)
}

fn try_take(dir: &Path, state: &Arc<State>, role: Role) -> Result<()> {
    let (store, key, run) = (metadata::open(dir)?, key(role, state.admission.id), state.admission.run);
    let Some((revision, Entry::Left { for_epoch, manifest })) = read(&store, &key)? else { return Ok(()) };
    if for_epoch != epoch(&store, state)? {
        return Ok(());
    }
    let (instance, host) = state.server.get().cloned().ok_or("the instance has no server")?;
    let revision = write(&store, &key, Some(revision), &Entry::Taken { run })?;
    host.expect_sessions(&manifest);
    // As long as routers try to deliver them.
    let patience = Duration::from_secs(instance.settings().int(Parameter::FailoverWait) as u64);
    let waiting = state.clone();
    state.spawn("redoubt-arrival", move || {
        // They come when it has its role, and a migration before that may be long.
        while role == Role::Writer && !waiting.wait(Goal::Promoted, patience) {}
        let done = Entry::Done { run, report: host.wait_for_sessions(&manifest, patience) };
        let is_replaced = || read(&store, &key).is_ok_and(|now| now.is_none_or(|(now, _)| now != revision));
        while write(&store, &key, Some(revision), &done).is_err() && !is_replaced() {
            std::thread::park_timeout(RETRY_AFTER);
        }
        Ok(())
    });
    Ok(())
}

/// A writer's own, even if it has been deposed.
fn epoch(store: &dyn MetadataStore, state: &State) -> Result<u64> {
    Ok(match state.written.get() {
        Some(volume) => volume.volume_epoch().get(),
        None => newest_epoch(store)?.ok_or("the metadata store has no volume")?.get(),
    })
}

/// A writer's sessions go to the next writer, a reader's to its own next run.
fn key(role: Role, id: u16) -> String {
    if role == Role::Writer {
        "instances/sessions-writer".into()
    } else {
        format!("instances/sessions-reader-{id}")
    }
}

fn read(store: &dyn MetadataStore, key: &str) -> Result<Option<(u64, Entry)>> {
    Ok(store
        .read(key)?
        .and_then(|stored| Some((stored.revision, serde_json::from_slice(&stored.value).ok()?))))
}

fn write(store: &dyn MetadataStore, key: &str, revision: Option<u64>, entry: &Entry) -> Result<u64> {
    Ok(store.compare_and_set(key, revision, &serde_json::to_vec(entry)?)?)
}

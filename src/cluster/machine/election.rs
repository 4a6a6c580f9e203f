//! A machine's dealings with etcd: it keeps its instance's key alive, changes the roles, and turns them into orders.

use super::roles::{Presence, Roles, View};
use super::{LOOK, Local, MachineRouter};
use crate::cluster::link::Order;
use crate::error::Result;
use redoubt_client::{MetadataError, MetadataStore};
use redoubt_etcd::{Etcd, Lease};
use redoubt_session::cluster::Role;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const FOLDER: &str = "instances";
const ROLES_KEY: &str = "instances/roles";
/// How often etcd is read while there is a writer.
const POLL: Duration = Duration::from_millis(100);

/// The view, and the revision of its roles.
fn read(etcd: &Etcd) -> Result<(View, Option<u64>)> {
    let mut keys = etcd.list(FOLDER)?;
    let stored = keys.remove(ROLES_KEY);
    let roles =
        stored.as_ref().map_or(Ok(Roles::default()), |stored| serde_json::from_slice(&stored.value))?;
    let present =
        keys.values().map(|stored| serde_json::from_slice(&stored.value)).collect::<Result<_, _>>()?;
    Ok((View { roles, present }, stored.map(|stored| stored.revision)))
}

/// Returns the view with the roles that `change` has made of it.
fn change_roles(etcd: &Etcd, change: impl Fn(View) -> Result<Roles>) -> Result<View> {
    loop {
        let (view, revision) = read(etcd)?;
        let roles = change(view.clone())?;
        let value = serde_json::to_vec(&roles)?;
        match (roles != view.roles).then(|| etcd.compare_and_set(ROLES_KEY, revision, &value)) {
            None | Some(Ok(_)) => return Ok(View { roles, ..view }),
            Some(Err(MetadataError::Conflict)) => {}
            Some(Err(error)) => return Err(error.into()),
        }
    }
}

/// Returns the writer that is to step down.
pub(super) fn ask_for_switchover(etcd: &Etcd, to: Option<u16>) -> Result<u64> {
    let asked = change_roles(etcd, |view| {
        view.serving().find(|found| found.member.role == Role::Writer).ok_or("a failover is under way")?;
        Ok(Roles { successor: Some(view.successor(to)?.id), ..view.roles })
    })?;
    Ok(asked.roles.writer.expect("it was serving"))
}

/// Goes on until the router ends. Its last step says that the instance has.
pub(super) fn run(router: &Arc<MachineRouter>) {
    let (mut lease, mut has_complained) = (None, false);
    loop {
        let is_last = router.wishes.end.load(Ordering::SeqCst);
        let stepped = step(router, &mut lease);
        match (&stepped, std::mem::replace(&mut has_complained, stepped.is_err())) {
            (Err(error), false) => tracing::warn!(%error, "roles cannot change"),
            (Ok(()), true) => tracing::info!("roles can change again"),
            _ => {}
        }
        if router.wishes.reload.swap(false, Ordering::SeqCst) {
            router.order(|_| true, &Order::Reload, &[]);
        }
        let mut known = router.known.lock();
        if router.wishes.wind_down.load(Ordering::SeqCst) {
            known.local.iter().filter(|local| local.member.role == Role::Starting).for_each(expel);
        }
        if is_last {
            return;
        }
        let is_calm = has_complained || known.view.serving().any(|found| found.member.role == Role::Writer);
        router.news.wait_while_for(
            &mut known,
            |known| !std::mem::take(&mut known.has_news),
            if is_calm { POLL } else { 2 * LOOK },
        );
    }
}

fn step(router: &Arc<MachineRouter>, lease: &mut Option<Lease>) -> Result<()> {
    let (local, ended) = {
        let known = router.known.lock();
        (known.local.clone().filter(|local| local.heard.elapsed() < router.lease()), known.ended)
    };
    let view = change_roles(&router.etcd, |mut view| {
        if view.roles.writer.is_none() && !router.machine.registry(&router.etcd)?.has_all_zones() {
            return Err("the volume needs two storage nodes in each of the zones a, b and c".into());
        }
        view.roles.has_ended |= ended.is_some() && view.roles.writer == ended;
        Ok(local.as_ref().map_or(view.roles.clone(), |local| view.wish(&local.own)))
    })?;
    router.known.lock().view = view.clone();
    let Some(local) = local else {
        // It runs out by itself otherwise.
        let _revoked = lease.take().map(|lease| router.etcd.revoke(lease));
        return Ok(());
    };
    give_orders(router, &view, &local);
    let running = match *lease {
        Some(lease) if router.etcd.keep_alive(lease)? => lease,
        _ => *lease.insert(router.etcd.grant(router.lease())?),
    };
    // Written only when it changes: etcd keeps every version.
    let member = local.member;
    if !view.present.iter().any(|found| (found.member.run, found.member.role) == (member.run, member.role)) {
        let (key, presence) =
            (format!("{FOLDER}/{:05}", member.id), Presence { member, router: router.peers.address });
        router.etcd.put(&key, &serde_json::to_vec(&presence)?, running)?;
        router.tell_election(|_| ());
    }
    Ok(())
}

/// `before` is the instance as it was before etcd was read.
fn give_orders(router: &Arc<MachineRouter>, view: &View, before: &Local) {
    let (mut known, roles, run) = (router.known.lock(), &view.roles, before.own.run);
    let Some(local) = known.local.as_mut().filter(|local| local.own.run == run) else { return };
    let tell = |order| before.link.send(&order, &[]).is_ok();
    if !roles.names(run) {
        if local.own.was_named {
            expel(local);
        }
        return;
    }
    local.own.was_named = true;
    if roles.writer != Some(run) {
        if let Some(writer) =
            view.writer().filter(|found| found.member.role == Role::Writer && local.under != roles.writer)
        {
            local.under = roles.writer;
            router.runtime.spawn(router.clone().follow(writer.clone(), run));
        }
        return;
    }
    if local.under != Some(run)
        && tell(Order::Lead { readers: roles.readers.clone(), must_wait: roles.must_wait })
    {
        tracing::info!("{} is appointed writer", local.member.name());
        local.under = Some(run);
    }
    tell(Order::Renewed { sent_ms: before.sent_ms });
    local
        .own
        .evicted
        .retain(|reader| !(before.own.evicted.contains(reader) && tell(Order::Release { reader: *reader })));
    local.is_stepping_down = local.is_stepping_down || roles.successor.is_some() && tell(Order::StepDown);
}

/// The instance finds its link closed. The other direction stays, to tell when its process has ended.
fn expel(local: &Local) {
    let _closed_already = rustix::net::shutdown(&local.link.0, rustix::net::Shutdown::Write);
}

//! A running member's watch over etcd: it keeps its copy of the metadata and its list of admitted certificates current,
//! and stops when it has been removed.

use crate::datadir::join_token::GrantAges;
use crate::datadir::joining::Machine;
use crate::datadir::registry::{Certificate, Registry};
use crate::error::{Error, Result};
use redoubt_client::{MetadataStore, MirroredMetadata};
use redoubt_quic::{Admitted, Identity};
use rustix::process::{Signal, getpid, kill_process};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Different errors that are logged in one outage.
const MAX_LOGGED: usize = 16;

/// Starts the watch, for the life of the process. Returns the identity with which the member accepts connections.
pub(crate) fn watch(machine: &Machine) -> Result<Identity> {
    let (store, own, admitted) = (machine.store()?, machine.identity()?, Admitted::default());
    let (identity, machine) = (machine.identity()?.admitting(admitted.clone()), machine.clone());
    let mut grants = GrantAges::default();
    let listed = match refresh(&store, &machine, &own, &mut grants) {
        Err(Error::Metadata(_)) => BTreeSet::new(),
        listed => listed?,
    };
    admitted.set(listed, thread::current());
    let run = move || {
        // With several servers of etcd the errors take turns, so all since the last success are remembered.
        let mut logged = BTreeSet::new();
        loop {
            match refresh(&store, &machine, &own, &mut grants) {
                Ok(listed) => {
                    admitted.set(listed, thread::current());
                    logged.clear();
                }
                Err(error @ Error::Removed(_)) => {
                    tracing::error!("{error}");
                    let _own_process = kill_process(getpid(), Signal::TERM);
                    return;
                }
                Err(error) if logged.len() < MAX_LOGGED && logged.insert(error.to_string()) => {
                    tracing::warn!(%error, "the cluster's metadata cannot be read");
                }
                Err(_) => {}
            }
            thread::park_timeout(INTERVAL);
        }
    };
    thread::Builder::new().name("redoubt-registry".into()).spawn(run).map_err(Error::Threads)?;
    Ok(identity)
}

/// The present members, for as long as `store` is in use. Whoever once had a token may know the authority's key, so a
/// signature alone does not show that the one who answers is a member.
pub(crate) fn follow(store: &Arc<dyn MetadataStore>) -> Result<Admitted> {
    let (admitted, watched) = (Admitted::default(), Arc::downgrade(store));
    let (kept, listed) = (admitted.clone(), Registry::read(&**store)?.fingerprints());
    let run = move || loop {
        thread::park_timeout(INTERVAL);
        let Some(store) = watched.upgrade() else { return };
        if let Ok(registry) = Registry::read(&*store) {
            kept.set(registry.fingerprints(), thread::current());
        }
    };
    let keeper = thread::Builder::new().name("redoubt-registry".into()).spawn(run).map_err(Error::Threads)?;
    admitted.set(listed, keeper.thread().clone());
    Ok(admitted)
}

/// Returns the fingerprints of all members.
fn refresh(
    store: &MirroredMetadata,
    machine: &Machine,
    identity: &Identity,
    grants: &mut GrantAges,
) -> Result<BTreeSet<String>> {
    let registry = Registry::change(store, |registry| {
        grants.expire(registry);
        enrol(registry, machine, identity).map(drop)
    })?;
    store.synchronize()?;
    Ok(registry.fingerprints())
}

/// A member's entry, which is added if the member has a number but no entry yet.
pub(super) fn enrol<'a>(
    registry: &'a mut Registry,
    machine: &Machine,
    identity: &Identity,
) -> Result<&'a mut Certificate> {
    let (&Machine { is_node, id, .. }, fingerprint) = (machine, identity.fingerprint());
    let name = format!("{} {id}", if is_node { "node" } else { "instance" });
    if id > *registry.last_id(is_node) {
        return Err(Error::Unavailable(format!("the cluster's registry does not know {name}")));
    }
    let at = registry.certificates.iter().position(|listed| (listed.is_node, listed.id) == (is_node, id));
    if registry.has_removed(is_node, id)
        || at.is_some_and(|at| registry.certificates[at].fingerprint != fingerprint)
    {
        return Err(Error::Removed(name));
    }
    let at = at.unwrap_or_else(|| {
        registry.certificates.push(Certificate { is_node, id, fingerprint, authority_key: None });
        registry.certificates.len() - 1
    });
    Ok(&mut registry.certificates[at])
}

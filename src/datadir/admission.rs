//! A running member's watch on the metadata store. It keeps the member's copy of the metadata and its list of accepted
//! certificates current, and stops the member if it has been removed.

use crate::datadir::join_token::TokenFirstSeenTimes;
use crate::datadir::joining::Machine;
use crate::datadir::metadata::{self, ClusterStore};
use crate::datadir::registry::{Certificate, REGISTRY_KEY, Registry};
use crate::error::{Error, Result};
use redoubt_client::{MetadataStore, MirroredMetadata};
use redoubt_quic::{Identity, MemberAllowlist};
use rustix::process::{Signal, getpid, kill_process};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of distinct errors that are logged during one outage of the metadata store.
const MAX_LOGGED_ERRORS: usize = 16;

/// Starts a thread that keeps this member's view of the cluster's membership current, for the life of the process.
/// Returns the TLS identity with which the member accepts connections.
pub(crate) fn start_membership_watch(machine: &Machine) -> Result<Identity> {
    let (mut watch, admitted) = (MembershipWatch::new(machine)?, MemberAllowlist::default());
    let identity = machine.identity()?.with_allowlist(admitted.clone());
    let listed = match watch.refresh() {
        Err(Error::Metadata(_)) => BTreeSet::new(),
        listed => listed?,
    };
    admitted.set(listed, thread::current());
    let run = move || {
        // With several etcd servers the errors alternate, so remember all of them since the last success.
        let mut logged = BTreeSet::new();
        loop {
            match watch.refresh() {
                Ok(listed) => {
                    admitted.set(listed, thread::current());
                    logged.clear();
                }
                Err(error @ Error::MemberRemoved(_)) => {
                    tracing::error!("{error}");
                    let _own_process = kill_process(getpid(), Signal::TERM);
                    return;
                }
                Err(error) if logged.len() < MAX_LOGGED_ERRORS && logged.insert(error.to_string()) => {
                    tracing::warn!(%error, "the cluster's metadata cannot be read");
                }
                Err(_) => {}
            }
            thread::park_timeout(REFRESH_INTERVAL);
        }
    };
    thread::Builder::new().name("redoubt-registry".into()).spawn(run).map_err(Error::ThreadSpawn)?;
    Ok(identity)
}

/// Returns the set of the current members' certificates, which is kept up to date while `store` is in use. A valid
/// signature alone does not prove that a peer is a member, because anyone who once had a join token may know the CA
/// key.
pub(crate) fn track_members(store: &Arc<dyn MetadataStore>) -> Result<MemberAllowlist> {
    let (admitted, watched) = (MemberAllowlist::default(), Arc::downgrade(store));
    let (kept, listed) = (admitted.clone(), Registry::read(&**store)?.fingerprints());
    let run = move || loop {
        thread::park_timeout(REFRESH_INTERVAL);
        let Some(store) = watched.upgrade() else { return };
        if let Ok(registry) = Registry::read(&*store) {
            kept.set(registry.fingerprints(), thread::current());
        }
    };
    let keeper =
        thread::Builder::new().name("redoubt-registry".into()).spawn(run).map_err(Error::ThreadSpawn)?;
    admitted.set(listed, keeper.thread().clone());
    Ok(admitted)
}

struct MembershipWatch {
    machine: Machine,
    identity: Identity,
    remote_store: ClusterStore,
    /// The remote metadata store, wrapped so that it is mirrored to this member's local copy.
    mirrored_store: MirroredMetadata,
    token_first_seen_times: TokenFirstSeenTimes,
    /// Identifies the latest write to the metadata store that this member's local copy is known to include.
    last_mirrored_write_id: Option<u64>,
}

impl MembershipWatch {
    fn new(machine: &Machine) -> Result<Self> {
        let (remote_store, identity) = (machine.connect()?, machine.identity()?);
        let mirrored_store = metadata::with_local_copy(&machine.directory, remote_store.clone())?;
        Ok(Self {
            machine: machine.clone(),
            identity,
            remote_store,
            mirrored_store,
            token_first_seen_times: TokenFirstSeenTimes::default(),
            last_mirrored_write_id: None,
        })
    }

    /// Re-reads the registry of members, and updates this member's local copy of the metadata store. Returns the
    /// certificate fingerprints of all members.
    fn refresh(&mut self) -> Result<BTreeSet<String>> {
        let registry = Registry::update(&self.mirrored_store, |registry| {
            self.token_first_seen_times.remove_expired(registry);
            ensure_certificate_entry(registry, &self.machine, &self.identity).map(drop)
        })?;
        let seen = self.remote_store.store_change_version();
        if seen.is_none() || seen != self.last_mirrored_write_id {
            self.mirrored_store.synchronize()?;
            self.last_mirrored_write_id =
                seen.filter(|_| self.mirrored_store.read_local_copy(REGISTRY_KEY).is_ok());
        }
        Ok(registry.fingerprints())
    }
}

/// Returns a member's certificate entry in the registry, adding it if the member has an ID but no entry yet.
pub(super) fn ensure_certificate_entry<'a>(
    registry: &'a mut Registry,
    machine: &Machine,
    identity: &Identity,
) -> Result<&'a mut Certificate> {
    let (&Machine { is_node, id, .. }, fingerprint) = (machine, identity.fingerprint());
    let name = format!("{} {id}", if is_node { "node" } else { "instance" });
    if id > *registry.last_assigned_id_mut(is_node) {
        return Err(Error::Unavailable(format!("{name} is not in the cluster's registry")));
    }
    let at = registry.certificates.iter().position(|listed| (listed.is_node, listed.id) == (is_node, id));
    if registry.is_member_removed(is_node, id)
        || at.is_some_and(|at| registry.certificates[at].fingerprint != fingerprint)
    {
        return Err(Error::MemberRemoved(name));
    }
    let at = at.unwrap_or_else(|| {
        registry.certificates.push(Certificate {
            is_node,
            id,
            name: None,
            location: Default::default(),
            fingerprint,
            authority_key: None,
        });
        registry.certificates.len() - 1
    });
    Ok(&mut registry.certificates[at])
}

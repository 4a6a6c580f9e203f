//! Tracks which of the certificates signed by the cluster's authority belong to current members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::Thread;

use parking_lot::RwLock;
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};

/// An allowlist of certificate fingerprints. Until a list is set, every certificate signed by the authority is allowed.
/// Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct MemberAllowlist(Arc<AllowlistState>);

#[derive(Debug, Default)]
struct AllowlistState {
    /// The certificate fingerprints of the allowed members, and the thread that refreshes them.
    fingerprints_and_refresher: RwLock<Option<(BTreeSet<String>, Thread)>>,
    version: AtomicU64,
}

impl MemberAllowlist {
    /// Replaces the allowlist. Connections of members that are not on it are closed. The `refresher` thread is unparked
    /// when an unlisted certificate is presented, because the certificate's owner may have just joined the cluster.
    pub fn set(&self, fingerprints: BTreeSet<String>, refresher: Thread) {
        let mut list = self.0.fingerprints_and_refresher.write();
        if list.as_ref().is_none_or(|(before, _)| *before != fingerprints) {
            self.0.version.fetch_add(1, Ordering::Release);
        }
        *list = Some((fingerprints, refresher));
    }

    /// Whether a verified certificate chain belongs to a current member.
    pub fn contains(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((list, keeper)) = &*self.0.fingerprints_and_refresher.read() else { return true };
        let is_listed = chain.first().is_some_and(|certificate| list.contains(&fingerprint(certificate)));
        if !is_listed {
            keeper.unpark();
        }
        is_listed
    }

    /// Returns a number that increases with every change of the list. It is zero until a list is set.
    pub(crate) fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }
}

pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    hex::encode(Sha256::digest(certificate))
}

//! Which of the certificates that the authority has signed belong to present members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::Thread;

use parking_lot::RwLock;
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};

/// A list of fingerprints. Until one is set, every certificate of the authority is admitted. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Admitted(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// With the thread that keeps it current.
    list: RwLock<Option<(BTreeSet<String>, Thread)>>,
    version: AtomicU64,
}

impl Admitted {
    /// Replaces the list; connections of members that are not on it are closed. `keeper` is unparked when an unlisted
    /// certificate is presented, since its owner may just have joined.
    pub fn set(&self, fingerprints: BTreeSet<String>, keeper: Thread) {
        let mut list = self.0.list.write();
        if list.as_ref().is_none_or(|(before, _)| *before != fingerprints) {
            self.0.version.fetch_add(1, Ordering::Release);
        }
        *list = Some((fingerprints, keeper));
    }

    /// Whether a verified chain is that of a present member.
    pub fn contains(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((list, keeper)) = &*self.0.list.read() else { return true };
        let is_listed = chain.first().is_some_and(|certificate| list.contains(&fingerprint(certificate)));
        if !is_listed {
            keeper.unpark();
        }
        is_listed
    }

    /// Rises with every change of the list. Zero while there is none.
    pub(crate) fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }
}

pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    Sha256::digest(certificate).iter().map(|byte| format!("{byte:02x}")).collect()
}

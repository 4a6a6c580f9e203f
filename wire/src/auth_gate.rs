//! The server's authentication configuration (rules and certificate), which is replaced on reload, and the limit on
//! clients that have not authenticated yet.

use crate::hba::HbaRules;
use crate::tls::Tls;
use parking_lot::{Mutex, RwLock};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

/// A snapshot of the authentication configuration.
#[derive(Default)]
pub struct AuthRules {
    /// The rules of `pg_hba.conf`.
    pub hba: HbaRules,
    /// The TLS configuration, if `ssl` is on.
    pub tls: Option<Tls>,
    /// The user name maps of `pg_ident.conf`.
    pub ident: crate::IdentMaps,
    /// Looks up the secret that signs authentication tokens, if any token has been issued. May block.
    pub token_secret: Option<Box<dyn Fn() -> Option<String> + Send + Sync>>,
}

/// Holds a server's current authentication rules, and limits the number of clients that have not authenticated yet.
pub struct AuthManager {
    rules: RwLock<Arc<AuthRules>>,
    pending_clients: Mutex<UnauthenticatedClients>,
    max_pending_clients: usize,
}

/// The clients that have connected but not authenticated yet, oldest first.
#[derive(Default)]
struct UnauthenticatedClients {
    waiting: VecDeque<(u64, Arc<Notify>)>,
    next_client_id: u64,
}

impl AuthManager {
    /// Creates a manager that allows at most `max_pending_clients` unauthenticated clients at a time.
    pub fn new(rules: AuthRules, max_pending_clients: usize) -> Arc<AuthManager> {
        assert!(max_pending_clients > 0, "somebody must be able to connect");
        Arc::new(AuthManager {
            rules: RwLock::new(Arc::new(rules)),
            pending_clients: Mutex::default(),
            max_pending_clients,
        })
    }

    /// Returns the current rules. A client keeps using the rules that were current at its first packet.
    pub fn rules(&self) -> Arc<AuthRules> {
        self.rules.read().clone()
    }

    /// Replaces the rules for clients that connect from now on.
    pub fn replace_rules(&self, rules: AuthRules) {
        *self.rules.write() = Arc::new(rules);
    }

    /// Registers an unauthenticated client. If the limit is exceeded, the client that has waited longest is evicted. A
    /// flood of silent connections therefore evicts its own connections, not the clients that go on to authenticate.
    pub fn register_client(self: &Arc<Self>) -> PendingClient {
        let eviction_signal = Arc::new(Notify::new());
        let mut lobby = self.pending_clients.lock();
        let client_id = lobby.next_client_id;
        lobby.next_client_id += 1;
        lobby.waiting.push_back((client_id, eviction_signal.clone()));
        if lobby.waiting.len() > self.max_pending_clients
            && let Some((_, oldest)) = lobby.waiting.pop_front()
        {
            oldest.notify_one();
        }
        drop(lobby);
        PendingClient { manager: self.clone(), client_id, eviction_signal }
    }
}

/// An unauthenticated client's registration, which is released when this is dropped.
pub struct PendingClient {
    manager: Arc<AuthManager>,
    client_id: u64,
    eviction_signal: Arc<Notify>,
}

impl PendingClient {
    /// Completes when this client is evicted in favour of a newer one.
    pub async fn wait_for_eviction(&self) {
        self.eviction_signal.notified().await;
    }
}

impl Drop for PendingClient {
    fn drop(&mut self) {
        let mut lobby = self.manager.pending_clients.lock();
        if let Ok(at) = lobby.waiting.binary_search_by_key(&self.client_id, |(number, _)| *number) {
            lobby.waiting.remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn longest_waiting_client_is_evicted() {
        let door = AuthManager::new(AuthRules::default(), 2);
        let left = |visit: &PendingClient| visit.wait_for_eviction().now_or_never().is_some();
        let first = door.register_client();
        let second = door.register_client();
        assert!(!left(&first) && !left(&second));
        drop(second);
        let third = door.register_client();
        assert!(!left(&first));
        let fourth = door.register_client();
        assert!(left(&first) && !left(&third) && !left(&fourth));
        drop(first);
        assert_eq!(door.pending_clients.lock().waiting.len(), 2);
    }
}

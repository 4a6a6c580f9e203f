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
pub struct Rules {
    /// `pg_hba.conf`.
    pub hba: HbaRules,
    /// The TLS configuration, if `ssl` is on.
    pub tls: Option<Tls>,
    /// `pg_ident.conf`.
    pub ident: crate::IdentMaps,
    /// Looks up the secret that signs authentication tokens, if any token has been issued. May block.
    pub token_secret: Option<Box<dyn Fn() -> Option<String> + Send + Sync>>,
}

/// Holds a server's current authentication rules, and limits the number of clients that have not authenticated yet.
pub struct Door {
    rules: RwLock<Arc<Rules>>,
    lobby: Mutex<Lobby>,
    limit: usize,
}

/// The clients that have connected but not authenticated yet, oldest first.
#[derive(Default)]
struct Lobby {
    waiting: VecDeque<(u64, Arc<Notify>)>,
    next: u64,
}

impl Door {
    /// Creates a gate that allows at most `limit` unauthenticated clients at a time.
    pub fn new(rules: Rules, limit: usize) -> Arc<Door> {
        assert!(limit > 0, "somebody must be able to connect");
        Arc::new(Door { rules: RwLock::new(Arc::new(rules)), lobby: Mutex::default(), limit })
    }

    /// Returns the current rules. A client keeps using the rules that were current at its first packet.
    pub fn rules(&self) -> Arc<Rules> {
        self.rules.read().clone()
    }

    /// Replaces the rules for clients that connect from now on.
    pub fn replace(&self, rules: Rules) {
        *self.rules.write() = Arc::new(rules);
    }

    /// Registers an unauthenticated client. If the limit is exceeded, the client that has waited longest is evicted. A
    /// flood of silent connections therefore evicts its own connections, not the clients that go on to authenticate.
    pub fn visit(self: &Arc<Self>) -> Visit {
        let leave = Arc::new(Notify::new());
        let mut lobby = self.lobby.lock();
        let number = lobby.next;
        lobby.next += 1;
        lobby.waiting.push_back((number, leave.clone()));
        if lobby.waiting.len() > self.limit
            && let Some((_, oldest)) = lobby.waiting.pop_front()
        {
            oldest.notify_one();
        }
        drop(lobby);
        Visit { door: self.clone(), number, leave }
    }
}

/// An unauthenticated client's registration, which is released when this is dropped.
pub struct Visit {
    door: Arc<Door>,
    number: u64,
    leave: Arc<Notify>,
}

impl Visit {
    /// Completes when this client is evicted in favour of a newer one.
    pub async fn shown_out(&self) {
        self.leave.notified().await;
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        let mut lobby = self.door.lobby.lock();
        if let Ok(at) = lobby.waiting.binary_search_by_key(&self.number, |(number, _)| *number) {
            lobby.waiting.remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn whoever_has_waited_longest_leaves() {
        let door = Door::new(Rules::default(), 2);
        let left = |visit: &Visit| visit.shown_out().now_or_never().is_some();
        let first = door.visit();
        let second = door.visit();
        assert!(!left(&first) && !left(&second));
        drop(second);
        let third = door.visit();
        assert!(!left(&first));
        let fourth = door.visit();
        assert!(left(&first) && !left(&third) && !left(&fourth));
        drop(first);
        assert_eq!(door.lobby.lock().waiting.len(), 2);
    }
}

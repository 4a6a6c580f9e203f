//! The console's active logins. Passwords are not stored.

use parking_lot::Mutex;
use redoubt_wire::Credential;
use std::collections::HashMap;
use std::time::{Duration, Instant};

const LOGIN_LIFETIME: Duration = Duration::from_secs(8 * 3600);
/// The maximum number of logins per role. A further login ends the role's oldest one.
const MAX_LOGINS_PER_ROLE: usize = 32;

#[derive(Clone)]
pub(crate) struct Login {
    pub user: String,
    pub database: String,
    pub credential: Credential,
    pub logged_in_at: Instant,
}

/// The active logins, keyed by login token.
#[derive(Default)]
pub(crate) struct Logins(Mutex<HashMap<String, Login>>);

impl Logins {
    pub(crate) fn add(&self, login: Login) -> String {
        let (ticket, mut all) = (redoubt_wire::token::new_secret(), self.0.lock());
        let own = all.values().filter(|other| other.user == login.user).map(|other| other.logged_in_at);
        let oldest = own.clone().min().filter(|_| own.count() >= MAX_LOGINS_PER_ROLE);
        all.retain(|_, other| {
            other.logged_in_at.elapsed() < LOGIN_LIFETIME && Some(other.logged_in_at) != oldest
        });
        all.insert(ticket.clone(), login);
        ticket
    }

    pub(crate) fn find(&self, ticket: &str) -> Option<Login> {
        self.0.lock().get(ticket).filter(|login| login.logged_in_at.elapsed() < LOGIN_LIFETIME).cloned()
    }

    pub(crate) fn remove(&self, ticket: &str) -> bool {
        self.0.lock().remove(ticket).is_some()
    }
}

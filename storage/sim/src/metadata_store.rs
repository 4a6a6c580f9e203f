//! A simulated compare-and-set store that behaves as etcd can appear to its clients. It loses requests and responses,
//! hangs, applies writes after their callers have timed out, and can be restored from an older backup.

use std::collections::BTreeMap;

use crate::rng::Rng;

/// The time after which a request times out.
pub const STORE_TIMEOUT_MS: u64 = 50;
const MAX_DELAY_MS: u64 = 3;
const RNG_STREAM: u64 = 0xe7cd;

/// The probability of each store fault, per thousand requests. The default has no faults.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreFaults {
    /// The probability that a request is lost and has no effect.
    pub lost_request_permille: u64,
    /// The probability that a request takes effect, but the response is lost and the caller times out.
    pub lost_response_permille: u64,
    /// The probability that a request takes effect after its caller has timed out, possibly after that caller's later
    /// requests.
    pub late_request_permille: u64,
    /// The probability that the store serves no requests for up to ten timeouts, and then applies the queued ones.
    pub hang_permille: u64,
    /// The probability that the store reverts to an earlier state, including its revisions.
    pub rollback_permille: u64,
}

impl StoreFaults {
    /// Enables every fault under which the store remains linearizable.
    pub const UNRELIABLE: Self = Self {
        lost_request_permille: 30,
        lost_response_permille: 50,
        late_request_permille: 20,
        hang_permille: 5,
        rollback_permille: 0,
    };
}

/// The response to a store request. Every request gets exactly one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreResponse<V> {
    /// The result of a read: the key's revision and value, if the key exists.
    Read(Option<(u64, V)>),
    /// The key was written and now has this revision.
    Written(u64),
    /// The key was not at the expected revision. Nothing changed.
    Conflict,
    /// The request timed out. A write may have been applied, or may still be applied later.
    TimedOut,
}

/// A snapshot of the store's contents. The default is an empty store.
#[derive(Clone, Debug)]
pub struct StoreBackup<V> {
    revision: u64,
    values: BTreeMap<String, (u64, V)>,
}

impl<V> Default for StoreBackup<V> {
    fn default() -> Self {
        Self { revision: 0, values: BTreeMap::new() }
    }
}

struct Request<V> {
    key: String,
    /// For a write, the expected revision and the new value.
    write: Option<(Option<u64>, V)>,
}

enum Event<T, V> {
    /// Applies a request to the store. The `T` value tags the response, and is present only if the caller will receive
    /// that response.
    Apply(Request<V>, Option<T>),
    Respond(T, StoreResponse<V>),
}

/// A simulated compare-and-set store with values of type `V`. Each request has a tag of type `T`, which is returned
/// with its response.
pub struct SimulatedStore<T, V> {
    /// The fault probabilities, which may be changed at any time.
    pub faults: StoreFaults,
    rng: Rng,
    contents: StoreBackup<V>,
    rollback_target: StoreBackup<V>,
    rollback_count: u64,
    hangs_until_ms: u64,
    /// The scheduled events, ordered by time and then by order of scheduling.
    scheduled_events: BTreeMap<(u64, u64), Event<T, V>>,
    scheduled_event_count: u64,
}

impl<T, V: Clone> SimulatedStore<T, V> {
    /// Creates an empty store.
    pub fn new(seed: u64, faults: StoreFaults) -> Self {
        Self {
            faults,
            rng: Rng::new(seed, RNG_STREAM),
            contents: StoreBackup::default(),
            rollback_target: StoreBackup::default(),
            rollback_count: 0,
            hangs_until_ms: 0,
            scheduled_events: BTreeMap::new(),
            scheduled_event_count: 0,
        }
    }

    /// Starts a read.
    pub fn read(&mut self, now_ms: u64, tag: T, key: &str) {
        self.submit(now_ms, tag, Request { key: key.to_owned(), write: None });
    }

    /// Starts a write that succeeds only if the key is at revision `expected`, or is absent if `expected` is `None`.
    pub fn compare_and_set(&mut self, now_ms: u64, tag: T, key: &str, expected: Option<u64>, value: V) {
        self.submit(now_ms, tag, Request { key: key.to_owned(), write: Some((expected, value)) });
    }

    /// Applies the requests that are due, and returns the next response that is due.
    pub fn poll(&mut self, now_ms: u64) -> Option<(T, StoreResponse<V>)> {
        loop {
            match self.scheduled_events.first_entry().filter(|first| first.key().0 <= now_ms)?.remove() {
                Event::Respond(tag, answer) => return Some((tag, answer)),
                Event::Apply(request, tag) => {
                    let answer = self.apply(request);
                    if let Some(tag) = tag {
                        let at_ms = now_ms + self.rng.next_between(0, MAX_DELAY_MS);
                        self.schedule(at_ms, Event::Respond(tag, answer));
                    }
                }
            }
        }
    }

    /// Returns a key's current value without simulating a request, for use by checkers.
    pub fn peek(&self, key: &str) -> Option<&V> {
        self.contents.values.get(key).map(|(_, value)| value)
    }

    /// Sets a key immediately, for setting up a run. Returns its revision.
    pub fn put(&mut self, key: &str, value: V) -> u64 {
        self.contents.revision += 1;
        self.contents.values.insert(key.to_owned(), (self.contents.revision, value));
        self.contents.revision
    }

    /// Returns a snapshot of the current contents.
    pub fn backup(&self) -> StoreBackup<V> {
        self.contents.clone()
    }

    /// Restores a backup. Revisions after the backup will be reused for different values.
    pub fn restore(&mut self, backup: StoreBackup<V>) {
        self.contents = backup;
        self.rollback_count += 1;
    }

    /// Returns how many times the store has been rolled back.
    pub fn rollback_count(&self) -> u64 {
        self.rollback_count
    }

    fn submit(&mut self, now_ms: u64, tag: T, request: Request<V>) {
        if self.rng.chance_permille(self.faults.rollback_permille) {
            self.restore(self.rollback_target.clone());
        } else if self.rng.chance_permille(2 * self.faults.rollback_permille) {
            self.rollback_target = self.backup();
        }
        if now_ms >= self.hangs_until_ms && self.rng.chance_permille(self.faults.hang_permille) {
            self.hangs_until_ms = now_ms + self.rng.next_between(1, 10 * STORE_TIMEOUT_MS);
        }
        let deadline_ms = now_ms + STORE_TIMEOUT_MS;
        let mut at_ms = now_ms.max(self.hangs_until_ms) + self.rng.next_between(1, MAX_DELAY_MS);
        if self.rng.chance_permille(self.faults.late_request_permille) {
            at_ms += self.rng.next_between(STORE_TIMEOUT_MS, 4 * STORE_TIMEOUT_MS);
        }
        let is_lost = self.rng.chance_permille(self.faults.lost_request_permille);
        if !is_lost
            && at_ms + MAX_DELAY_MS < deadline_ms
            && !self.rng.chance_permille(self.faults.lost_response_permille)
        {
            self.schedule(at_ms, Event::Apply(request, Some(tag)));
            return;
        }
        if !is_lost {
            self.schedule(at_ms, Event::Apply(request, None));
        }
        self.schedule(deadline_ms, Event::Respond(tag, StoreResponse::TimedOut));
    }

    fn apply(&mut self, Request { key, write }: Request<V>) -> StoreResponse<V> {
        let stored = self.contents.values.get(&key);
        match write {
            None => StoreResponse::Read(stored.cloned()),
            Some((expected, _)) if expected != stored.map(|(revision, _)| *revision) => {
                StoreResponse::Conflict
            }
            Some((_, value)) => StoreResponse::Written(self.put(&key, value)),
        }
    }

    fn schedule(&mut self, at_ms: u64, event: Event<T, V>) {
        self.scheduled_event_count += 1;
        self.scheduled_events.insert((at_ms, self.scheduled_event_count), event);
    }
}

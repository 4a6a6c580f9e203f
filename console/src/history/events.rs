//! The cluster's event log: failovers, restarts, repairs, backups and throttling (`console/README.md`).
//!
//! Each instance keeps the newest events of all instances in memory, and the writer saves them, so an event outlives
//! the instance that it describes. Each kind has its own ring of pages, so that a frequent kind does not push out a
//! rare one.

use super::{HistoryPages, PAGE_BYTES, to_json};
use parking_lot::Mutex;
use redoubt_error::PgResult;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// How many events of each kind stay in memory.
const MAX_RECENT_EVENTS_PER_KIND: usize = 32;
const PAGES_PER_KIND: u64 = 8;
/// The history page that stores the [`LastWriterRecord`]. The rings of event pages come after it.
const LAST_WRITER_SLOT: u64 = 0;
/// If an instance repeats a message within this time, and has recorded no other event of that kind in between, the
/// existing event's count is increased instead of adding a new event.
const REPEAT_WINDOW_MS: u64 = 90_000;
/// How often a message is listed within [`REPEAT_WINDOW_MS`] if it alternates with others. Further repeats are only
/// counted, so that a state that flaps does not push out all earlier events.
const MAX_LISTED_REPEATS: usize = 3;
const MAX_TEXT_BYTES: usize = 400;

/// The category of an event. The order of the variants is part of the storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// The event is a change of the writer.
    Failover,
    /// The event is the start or stop of an instance.
    Restart,
    /// The event is the failure or return of a storage node, or the replacement of a segment.
    Repair,
    /// The event concerns a base backup, a snapshot, a restore test or an archiving failure.
    Backup,
    /// The event is a slowdown or stop of writes.
    Throttling,
}

/// The severity of an event, with the same meaning as in the server log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventLevel {
    /// Nothing is wrong.
    Info,
    /// Something has failed, but the cluster tolerates it.
    Warning,
    /// The event needs an operator's attention.
    Error,
}

/// One entry of the event log. Its JSON is stored and exchanged between releases, so a new field needs a default.
#[derive(Clone, Serialize, Deserialize)]
struct Event {
    id: u64,
    kind: EventKind,
    level: EventLevel,
    instance: String,
    message: String,
    /// The detail text of the most recent occurrence.
    detail: String,
    /// The time of the first occurrence, in milliseconds since 1970.
    first_ms: u64,
    last_ms: u64,
    /// The number of occurrences. Of two versions of an event, the newer one has the higher count.
    count: u64,
    /// Whether this process recorded the event.
    #[serde(skip)]
    is_own: bool,
    /// Whether this process has saved the event or found it already saved.
    #[serde(skip)]
    is_saved: bool,
}

/// The events in one process's memory.
#[derive(Default)]
pub struct RecentEvents(Mutex<RecentEventsInner>);

#[derive(Default)]
struct RecentEventsInner {
    instance_name: String,
    /// The events, in order of arrival.
    events: Vec<Event>,
}

/// The writer that most recently saved events.
#[derive(Serialize, Deserialize)]
pub struct LastWriterRecord {
    /// The writer's instance name.
    pub instance: String,
    /// Whether the writer recorded that it stopped.
    pub has_stopped: bool,
}

/// The events in memory and in the volume.
pub struct EventLog {
    recent: Arc<RecentEvents>,
    pages: Box<dyn HistoryPages>,
}

/// One page in the ring of pages that stores the events of one kind. Pages are ordered by a sequence number, not by
/// time, because the clock may be set back.
#[derive(Default, Serialize, Deserialize)]
struct EventPage {
    number: u64,
    events: Vec<Event>,
}

impl EventKind {
    const ALL: [Self; 5] = [Self::Failover, Self::Restart, Self::Repair, Self::Backup, Self::Throttling];

    /// Returns the kind with this lower-case name.
    pub fn from_name(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }

    fn ring_slot(self, page_number: u64) -> u64 {
        LAST_WRITER_SLOT + 1 + self as u64 * PAGES_PER_KIND + page_number % PAGES_PER_KIND
    }
}

impl RecentEvents {
    /// Sets this process's instance name, and fills it in on events that were recorded earlier.
    pub fn set_instance_name(&self, name: &str) {
        let mut recent = self.0.lock();
        recent.instance_name = name.into();
        for event in recent.events.iter_mut().filter(|event| event.instance.is_empty()) {
            event.instance = name.into();
        }
    }

    /// Records an event of this instance. It never waits for storage.
    pub fn record(&self, at_ms: u64, kind: EventKind, level: EventLevel, message: &str, detail: &str) {
        let (message, detail, mut recent) = (truncate_text(message), truncate_text(detail), self.0.lock());
        let event = match recent.event_to_fold_into(at_ms, kind, &message) {
            Some(event) => {
                Event { detail, last_ms: at_ms, count: event.count + 1, is_saved: false, ..event.clone() }
            }
            None => Event {
                id: RandomState::new().hash_one(at_ms),
                kind,
                level,
                instance: recent.instance_name.clone(),
                message,
                detail,
                first_ms: at_ms,
                last_ms: at_ms,
                count: 1,
                is_own: true,
                is_saved: false,
            },
        };
        recent.add(event);
    }

    fn all(&self) -> Vec<Event> {
        self.0.lock().events.clone()
    }
}

impl RecentEventsInner {
    /// Returns the event that counts a new occurrence of a message, or `None` if the occurrence is listed by itself.
    fn event_to_fold_into(&self, at_ms: u64, kind: EventKind, message: &str) -> Option<&Event> {
        let own = self.events.iter().rev().filter(|event| event.is_own && event.kind == kind);
        let newest_id = own.clone().next()?.id;
        let repeats = Vec::from_iter(own.filter(|event| {
            event.message == message && (event.last_ms..event.last_ms + REPEAT_WINDOW_MS).contains(&at_ms)
        }));
        let last = *repeats.first()?;
        (last.id == newest_id || repeats.len() >= MAX_LISTED_REPEATS).then_some(last)
    }

    /// Adds an event, evicting the oldest of its kind if there are too many. All instances evict the same events, so
    /// that their lists converge. If this process is recording the new event itself, that event is never evicted here,
    /// even if a clock change makes it look oldest.
    fn add(&mut self, event: Event) {
        if self.events.iter().any(|known| known.is_same_or_newer(&event)) {
            return;
        }
        let (kind, recorded) = (event.kind, event.is_own.then_some(event.id));
        self.events.retain(|known| known.id != event.id);
        self.events.push(event);
        let of_kind = self.events.iter().filter(|known| known.kind == kind);
        if of_kind.clone().count() > MAX_RECENT_EVENTS_PER_KIND {
            let others = of_kind.filter(|known| Some(known.id) != recorded);
            let oldest = others.min_by_key(|known| (known.last_ms, known.id)).map(|known| known.id);
            self.events.retain(|known| Some(known.id) != oldest);
        }
    }
}

impl Event {
    /// Whether `self` is the same event as `other`, with at least as many occurrences.
    fn is_same_or_newer(&self, other: &Event) -> bool {
        self.id == other.id && self.count >= other.count
    }
}

impl EventLog {
    /// Creates the event log without doing any I/O.
    pub fn new(recent: Arc<RecentEvents>, pages: Box<dyn HistoryPages>) -> Self {
        Self { recent, pages }
    }

    /// Saves the unsaved events and returns whether there were any. Only one thread of the writer may call this.
    ///
    /// # Errors
    /// Fails if a history page cannot be read or written.
    pub fn save_unsaved_events(&self) -> PgResult<bool> {
        let unsaved =
            Vec::from_iter(self.recent.0.lock().events.iter().filter(|event| !event.is_saved).cloned());
        for kind in EventKind::ALL {
            let events = Vec::from_iter(unsaved.iter().filter(|event| event.kind == kind));
            if !events.is_empty() {
                self.append(kind, &events)?;
            }
        }
        for event in &mut self.recent.0.lock().events {
            event.is_saved |= unsaved.iter().any(|saved| saved.is_same_or_newer(event));
        }
        Ok(!unsaved.is_empty())
    }

    /// Returns the writer that last saved events, or `None` if none has been recorded.
    ///
    /// # Errors
    /// Fails if the history page cannot be read.
    pub fn last_writer(&self) -> PgResult<Option<LastWriterRecord>> {
        Ok(serde_json::from_slice(&self.pages.read_slot(LAST_WRITER_SLOT)?).ok())
    }

    /// Records the current writer. The writer calls this when it starts and when it stops.
    ///
    /// # Errors
    /// Fails if the history page cannot be written.
    pub fn set_last_writer(&self, writer: &LastWriterRecord) -> PgResult<()> {
        self.pages.write_slot(LAST_WRITER_SLOT, to_json(writer).as_bytes())
    }

    /// All events, newest first. Those in memory are listed even if the volume cannot be read.
    pub(crate) fn list(&self) -> Value {
        let (mut all, mut error) = (Vec::<Event>::new(), None);
        for kind in EventKind::ALL {
            match self.read_ring(kind) {
                Ok(pages) => all.extend(pages.into_iter().flat_map(|page| page.events)),
                Err(failure) => {
                    error = Some(failure.message().to_owned());
                    break;
                }
            }
        }
        all.extend(self.recent.all());
        // Among events of one millisecond, the one that was recorded later comes first.
        let mut latest = BTreeMap::new();
        for (place, event) in all.iter().enumerate() {
            let known = latest.entry(event.id).or_insert((place, event));
            if event.is_same_or_newer(known.1) {
                *known = (place, event);
            }
        }
        let mut events = Vec::from_iter(latest.into_values());
        events.sort_by_key(|(place, event)| Reverse((event.last_ms, *place)));
        json!({ "events": Vec::from_iter(events.into_iter().map(|(_, event)| event)), "error": error })
    }

    /// Returns a digest that is equal on two instances if they have the same events in memory.
    pub(super) fn events_digest(&self) -> u64 {
        let recent = self.recent.0.lock();
        recent.events.iter().map(|event| event.id.wrapping_mul(event.count)).fold(0, u64::wrapping_add)
    }

    pub(super) fn encode_recent(&self) -> Vec<String> {
        self.recent.all().iter().map(to_json).collect()
    }

    /// Merges JSON-encoded events from another instance. Skips those that cannot be parsed, such as kinds added by a
    /// later release.
    pub(super) fn merge_encoded(&self, encoded: &[String]) {
        let events = Vec::from_iter(encoded.iter().flat_map(|json| serde_json::from_str::<Event>(json)));
        let mut recent = self.recent.0.lock();
        events.into_iter().for_each(|event| recent.add(event));
    }

    /// Reads the ring of pages that stores the events of one kind, oldest first. Skips pages that cannot be parsed.
    fn read_ring(&self, kind: EventKind) -> PgResult<Vec<EventPage>> {
        let mut pages = Vec::new();
        for number in 0..PAGES_PER_KIND {
            pages.extend(
                serde_json::from_slice::<EventPage>(&self.pages.read_slot(kind.ring_slot(number))?).ok(),
            );
        }
        pages.sort_by_key(|page| page.number);
        Ok(pages)
    }

    /// Appends events to the newest stored page of their kind. When that page is full, a new page replaces the oldest.
    fn append(&self, kind: EventKind, events: &[&Event]) -> PgResult<()> {
        let mut ring = self.read_ring(kind)?;
        let is_saved = |event: &Event| {
            ring.iter().flat_map(|page| &page.events).any(|saved| saved.is_same_or_newer(event))
        };
        let missing = Vec::from_iter(events.iter().copied().filter(|event| !is_saved(event)));
        let mut page = ring.pop().unwrap_or_default();
        for event in missing {
            page.events.retain(|saved| saved.id != event.id);
            page.events.push(event.clone());
            let mut json = to_json(&page);
            if json.len() > PAGE_BYTES {
                let next = EventPage {
                    number: page.number.wrapping_add(1),
                    events: Vec::from_iter(page.events.pop()),
                };
                json = to_json(&next);
                // Only a faulty peer sends an event that is longer than a page.
                if json.len() > PAGE_BYTES {
                    continue;
                }
                page = next;
            }
            self.pages.write_slot(kind.ring_slot(page.number), json.as_bytes())?;
        }
        Ok(())
    }
}

fn truncate_text(text: &str) -> String {
    if text.len() <= MAX_TEXT_BYTES {
        return text.into();
    }
    format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_folded_only_if_the_order_of_events_stays_clear() {
        for (recorded, listed) in [
            ("down down down", "down:3"),
            ("down up down up", "down:1 up:1 down:1 up:1"),
            ("down down up down", "down:2 up:1 down:1"),
            ("down up down up down up down up down up", "down:1 up:1 down:1 up:1 down:3 up:3"),
        ] {
            let recent = RecentEvents::default();
            for (at_s, message) in (0..).zip(recorded.split(' ')) {
                recent.record(at_s * 1000, EventKind::Repair, EventLevel::Info, message, "");
            }
            let events = recent.all().into_iter().map(|event| format!("{}:{}", event.message, event.count));
            assert_eq!(Vec::from_iter(events).join(" "), listed, "{recorded}");
        }
    }
}

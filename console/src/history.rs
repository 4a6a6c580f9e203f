//! Seven days of a cluster's load, in bounded space (decision 77).
//!
//! Each instance has the last minutes of all instances in memory, second by second: readers exchange them with the
//! writer. The writer adds them to summaries in the volume, which all instances read. So the next writer saves what the
//! last one had not. Times are seconds since 1970.

mod events;
mod report;
mod store;
mod summary;
#[cfg(test)]
mod tests;

pub use events::{EventKind, EventLevel, EventLog, LastWriter, RecentEvents};
pub(crate) use report::{Period, TopSql, Viewer};
pub use store::{PAGE_BYTES, Pages, SLOTS};
pub(crate) use summary::Dimension;
pub use summary::{Figures, Measure, StatementKey, Summary};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long seconds stay in memory.
const RECENT_S: u64 = 7 * 60;
/// By then a second has reached all instances.
pub const SETTLED_S: u64 = 2;
/// A message takes no further second beyond this size.
const NEWS_BYTES: usize = 256 << 10;

/// A statement, and the hash of one of its plans or none for its own text.
pub type TextKey = (StatementKey, Option<u32>);

/// An instance's name and the time of its start.
pub type Source = (String, u64);

/// One second of one instance.
#[derive(Serialize, Deserialize)]
pub struct Second {
    /// Which second.
    pub at_s: u64,
    /// Whose.
    pub source: Source,
    /// What happened.
    pub summary: Summary,
    /// The texts of its statements and plans, unless a second of the last minute has them.
    pub texts: Vec<(TextKey, String)>,
}

/// What a reader tells the writer, and the answer.
#[derive(Default, Serialize, Deserialize)]
pub struct News {
    /// The last second that the sender has of each source.
    known: Vec<(Source, u64)>,
    /// Each is a [`Second`] in JSON. One that the recipient cannot read is left out.
    seconds: Vec<String>,
    /// Of the sender's recent events. Release 0.5.0 has none.
    #[serde(default)]
    events_digest: Option<u64>,
    /// All of those in JSON, if the recipient's digest was another.
    #[serde(default)]
    events: Vec<String>,
}

/// One instance's access to the history.
pub struct History {
    recent: Mutex<BTreeMap<(u64, Source), Arc<Second>>>,
    pages: Box<dyn Pages>,
    /// They travel with the seconds, and have pages of their own.
    pub events: EventLog,
}

/// The clock, in seconds since 1970.
pub fn now_s() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}

impl History {
    /// Reads and writes nothing yet.
    pub fn new(pages: Box<dyn Pages>, events: EventLog) -> Self {
        Self { recent: Mutex::default(), pages, events }
    }

    /// Adds this instance's newest second. Forgets old ones, and those of a clock that was set back since.
    pub fn record(&self, second: Second) {
        let mut recent = self.recent.lock();
        recent.retain(|(at_s, _), _| at_s.abs_diff(second.at_s) <= RECENT_S);
        recent.insert((second.at_s, second.source.clone()), Arc::new(second));
    }

    /// Takes in what another instance has sent.
    pub fn receive(&self, news: &News, now_s: u64) {
        self.events.receive(&news.events);
        let seconds = news.seconds.iter().flat_map(|json| serde_json::from_str::<Second>(json));
        let seconds = Vec::from_iter(seconds.map(|one| ((one.at_s, one.source.clone()), Arc::new(one))));
        let mut recent = self.recent.lock();
        recent.extend(seconds);
        recent.retain(|(at_s, _), _| at_s.abs_diff(now_s) <= RECENT_S);
    }

    /// What the sender of `theirs` lacks, oldest first.
    pub fn news_for(&self, theirs: &News) -> News {
        let digest = self.events.digest();
        let lacks_events = theirs.events_digest.is_some_and(|theirs| theirs != digest);
        let events = if lacks_events { self.events.encode_recent() } else { Vec::new() };
        let theirs = BTreeMap::from_iter(theirs.known.iter().cloned());
        let (recent, mut known, mut seconds, mut bytes) = (self.recent(), BTreeMap::new(), Vec::new(), 0);
        for second in &recent {
            known.insert(&second.source, second.at_s);
            if bytes < NEWS_BYTES && theirs.get(&second.source) < Some(&second.at_s) {
                let json = to_json(&**second);
                bytes += json.len();
                seconds.push(json);
            }
        }
        let known = known.into_iter().map(|(source, at_s)| (source.clone(), at_s)).collect();
        News { known, seconds, events_digest: Some(digest), events }
    }

    /// Oldest first.
    fn recent(&self) -> Vec<Arc<Second>> {
        self.recent.lock().values().cloned().collect()
    }
}

fn texts_of(seconds: &[Arc<Second>]) -> BTreeMap<TextKey, &str> {
    seconds.iter().flat_map(|second| &second.texts).map(|(key, text)| (*key, text.as_str())).collect()
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the history has only strings and numbers")
}

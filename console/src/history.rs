//! Keeps seven days of a cluster's load history in bounded space (`console/README.md`).
//!
//! Each instance keeps the last few minutes of all instances in memory, as one sample per second. Readers exchange
//! samples with the writer. The writer adds them to summaries stored in the volume, which all instances read. After a
//! failover, the new writer can therefore save the samples that the previous one had not saved. Times are seconds
//! since 1970.

mod events;
mod report;
mod store;
mod summary;
#[cfg(test)]
mod tests;

pub use events::{EventKind, EventLevel, EventLog, LastWriterRecord, RecentEvents};
pub(crate) use report::{Period, TopSqlOptions, ViewerPrivileges};
pub use store::{HistoryPages, PAGE_BYTES, TOTAL_PAGE_SLOTS};
pub(crate) use summary::Dimension;
pub use summary::{Metric, PeriodSummary, StatementKey, StatementStats};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long the per-second activity samples stay in memory.
const MEMORY_RETENTION_S: u64 = 7 * 60;
/// The time after which a sample is assumed to have reached all instances.
pub const PROPAGATION_DELAY_S: u64 = 2;
/// The target size of a [`HistorySyncMessage`]. No more samples are added once it is reached.
const MAX_UPDATE_BYTES: usize = 256 << 10;

/// Identifies a stored SQL text or plan text. It has the statement's key, and either the hash of one of its plans or
/// `None` for the SQL text.
pub type TextKey = (StatementKey, Option<u32>);

/// The instance that produced a sample: its name and start time.
pub type SampleSource = (String, u64);

/// One instance's activity during one second.
#[derive(Serialize, Deserialize)]
pub struct ActivitySample {
    /// The time of the sample.
    pub at_s: u64,
    /// The instance that took the sample.
    pub source: SampleSource,
    /// The activity during this second.
    pub summary: PeriodSummary,
    /// The SQL and plan texts of the sample's statements. A text is omitted if a sample from the last minute already
    /// includes it.
    pub texts: Vec<(TextKey, String)>,
}

/// The message that a reader and the writer exchange, in both directions, to synchronize their recent history.
#[derive(Default, Serialize, Deserialize)]
pub struct HistorySyncMessage {
    /// For each instance, the time of the newest sample that the sender has from that instance.
    known: Vec<(SampleSource, u64)>,
    /// The [`ActivitySample`]s, each encoded as JSON. The recipient skips any that it cannot parse.
    seconds: Vec<String>,
    /// A digest of the sender's recent events. `None` stands for an instance that has not been heard from.
    events_digest: Option<u64>,
    /// All of the sender's recent events as JSON, if the recipient's digest of its own events differed from the
    /// sender's. Otherwise empty.
    events: Vec<String>,
}

/// The cluster's load history and events, as seen by one instance: the recent samples in memory, and the summaries
/// stored in the volume.
pub struct LoadHistory {
    recent_samples: Mutex<BTreeMap<(u64, SampleSource), Arc<ActivitySample>>>,
    pages: Box<dyn HistoryPages>,
    /// Cluster events. They are exchanged together with the samples, but stored in separate pages.
    pub events: EventLog,
}

/// Returns the current time in seconds since 1970.
pub fn now_s() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}

impl LoadHistory {
    /// Creates the history without doing any I/O.
    pub fn new(pages: Box<dyn HistoryPages>, events: EventLog) -> Self {
        Self { recent_samples: Mutex::default(), pages, events }
    }

    /// Adds this instance's newest sample. Removes old samples, and samples that lie far in the future because the
    /// clock was set back.
    pub fn record_sample(&self, second: ActivitySample) {
        let mut recent = self.recent_samples.lock();
        recent.retain(|(at_s, _), _| at_s.abs_diff(second.at_s) <= MEMORY_RETENTION_S);
        recent.insert((second.at_s, second.source.clone()), Arc::new(second));
    }

    /// Merges the samples and events that another instance has sent.
    pub fn merge_update(&self, update: &HistorySyncMessage, now_s: u64) {
        self.events.merge_encoded(&update.events);
        let seconds = update.seconds.iter().flat_map(|json| serde_json::from_str::<ActivitySample>(json));
        let seconds = Vec::from_iter(seconds.map(|one| ((one.at_s, one.source.clone()), Arc::new(one))));
        let mut recent = self.recent_samples.lock();
        recent.extend(seconds);
        recent.retain(|(at_s, _), _| at_s.abs_diff(now_s) <= MEMORY_RETENTION_S);
    }

    /// Builds the update to send to another instance, given that instance's own update `theirs`. It has the samples
    /// (oldest first) and events that the other instance lacks.
    pub fn build_update(&self, theirs: &HistorySyncMessage) -> HistorySyncMessage {
        let digest = self.events.events_digest();
        let lacks_events = theirs.events_digest.is_some_and(|theirs| theirs != digest);
        let events = if lacks_events { self.events.encode_recent() } else { Vec::new() };
        let theirs = BTreeMap::from_iter(theirs.known.iter().cloned());
        let (recent, mut known, mut seconds, mut bytes) =
            (self.recent_samples(), BTreeMap::new(), Vec::new(), 0);
        for second in &recent {
            known.insert(&second.source, second.at_s);
            if bytes < MAX_UPDATE_BYTES && theirs.get(&second.source) < Some(&second.at_s) {
                let json = to_json(&**second);
                bytes += json.len();
                seconds.push(json);
            }
        }
        let known = known.into_iter().map(|(source, at_s)| (source.clone(), at_s)).collect();
        HistorySyncMessage { known, seconds, events_digest: Some(digest), events }
    }

    /// Returns the samples in memory, oldest first.
    fn recent_samples(&self) -> Vec<Arc<ActivitySample>> {
        self.recent_samples.lock().values().cloned().collect()
    }
}

fn collect_texts(seconds: &[Arc<ActivitySample>]) -> BTreeMap<TextKey, &str> {
    seconds.iter().flat_map(|second| &second.texts).map(|(key, text)| (*key, text.as_str())).collect()
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the history has only strings and numbers")
}

//! Stores the console's history in fixed slots of one page each. A summary's slot is determined by its time, and a
//! text's slot by its key, so there is no index and nothing to clean up. Each page is self-contained: a save may be
//! interrupted at any point, and the next save completes it.

use super::summary::{MAX_SUMMARY_ROWS, PeriodSummary, StatementKey};
use super::{ActivitySample, LoadHistory, TextKey, collect_texts, to_json};
use redoubt_error::PgResult;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The capacity of one page of the stored history.
pub const PAGE_BYTES: usize = 8000;
/// The total number of pages in the stored history.
pub const TOTAL_PAGE_SLOTS: u64 = FIRST_TEXT_SLOT + 2 * TEXT_SLOT_COUNT;

pub(super) const WEEK_S: u64 = 7 * 86_400;
/// The resolutions at which summaries are stored, finest first. Each resolution has two more pages than its retention
/// period needs, for the partial intervals at both ends of that period.
pub(super) const TIERS: [RetentionTier; 4] = [
    RetentionTier { interval_s: 10, retention_s: 3600, first_slot: 0 },
    RetentionTier { interval_s: 60, retention_s: 86_400, first_slot: 362 },
    RetentionTier { interval_s: 600, retention_s: WEEK_S, first_slot: 1804 },
    RetentionTier { interval_s: 3600, retention_s: WEEK_S, first_slot: 2814 },
];
const FIRST_TEXT_SLOT: u64 = 2984;
/// The number of history pages that store statement texts. Plan texts get the same number of pages.
const TEXT_SLOT_COUNT: u64 = 500;

/// Durable storage for the history: numbered slots of one page each.
pub trait HistoryPages: Send + Sync {
    /// Returns a slot's content, which is empty if the slot was never written.
    fn read_slot(&self, slot: u64) -> PgResult<Vec<u8>>;
    /// Replaces a slot's content as a whole.
    fn write_slot(&self, slot: u64, content: &[u8]) -> PgResult<()>;
}

/// One resolution of the stored history: a ring of summaries that each cover an interval of the same length.
pub(super) struct RetentionTier {
    pub interval_s: u64,
    pub retention_s: u64,
    first_slot: u64,
}

/// The stored summary of one time interval.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct IntervalSummary {
    pub from_s: u64,
    /// For each instance, the time of the last sample included in the summary.
    through_s: BTreeMap<String, u64>,
    pub summary: PeriodSummary,
}

/// A stored SQL or plan text. The fields are its key, its expiry time (until which some summary refers to it), and the
/// text itself.
type SavedText = (TextKey, u64, String);
/// The text pages that one request has read so far, by slot. A search may look up thousands of texts.
pub(super) type TextPageCache = BTreeMap<u64, Vec<SavedText>>;

impl RetentionTier {
    fn slot_for_time(&self, at_s: u64) -> u64 {
        self.first_slot + at_s / self.interval_s % (self.retention_s / self.interval_s + 2)
    }
}

impl IntervalSummary {
    pub(super) fn includes_sample(&self, second: &ActivitySample) -> bool {
        self.through_s.get(&second.source.0) >= Some(&second.at_s)
    }

    /// Adds a sample unless it is already included. Returns whether it was added.
    pub(super) fn add(&mut self, second: &ActivitySample) -> bool {
        let is_new = !self.includes_sample(second);
        if is_new {
            self.through_s.insert(second.source.0.clone(), second.at_s);
            self.summary.add(&second.summary);
        }
        is_new
    }

    /// Encodes the interval as JSON, trimming its summary until it fits in a page.
    fn encode(&mut self) -> Option<String> {
        (0..=MAX_SUMMARY_ROWS).rev().step_by(5).find_map(|rows| {
            self.summary.trim_to_rows(rows);
            Some(to_json(self)).filter(|json| json.len() <= PAGE_BYTES)
        })
    }
}

impl LoadHistory {
    /// Saves the unsaved samples taken before `before_s`. Only the writer instance may call this, and from only one
    /// thread.
    ///
    /// # Errors
    /// Fails if a history page cannot be read or written.
    pub fn save(&self, before_s: u64) -> PgResult<()> {
        let recent = self.recent_samples();
        let due = &recent[..recent.partition_point(|second| second.at_s < before_s)];
        let (mut changed, mut needed) = (Vec::new(), BTreeMap::new());
        for tier in &TIERS {
            for seconds in due.chunk_by(|one, next| one.at_s / tier.interval_s == next.at_s / tier.interval_s)
            {
                let mut step = self.read_interval(tier, seconds[0].at_s)?;
                if seconds.iter().filter(|second| step.add(second)).count() == 0 {
                    continue;
                }
                changed.extend(step.encode().map(|json| (tier.slot_for_time(step.from_s), json)));
                // The expiry time is rounded up, so that a text in constant use is seldom rewritten.
                let until_s = (step.from_s + tier.retention_s).next_multiple_of(tier.retention_s / 4);
                for (key, figures) in &step.summary.statements {
                    needed.extend([None, figures.plan].map(|plan| ((*key, plan), until_s)));
                }
            }
        }
        for (key, text) in collect_texts(&recent) {
            if let Some(until_s) = needed.get(&key) {
                self.save_text(key, *until_s, text, before_s)?;
            }
        }
        changed.iter().try_for_each(|(slot, json)| self.pages.write_slot(*slot, json.as_bytes()))
    }

    /// Reads the saved interval that contains `at_s`. Returns an empty one if the slot holds an earlier interval or
    /// cannot be parsed.
    pub(super) fn read_interval(&self, tier: &RetentionTier, at_s: u64) -> PgResult<IntervalSummary> {
        let from_s = at_s - at_s % tier.interval_s;
        let saved =
            serde_json::from_slice::<IntervalSummary>(&self.pages.read_slot(tier.slot_for_time(at_s))?).ok();
        Ok(saved
            .filter(|step| step.from_s == from_s)
            .unwrap_or(IntervalSummary { from_s, ..IntervalSummary::default() }))
    }

    pub(super) fn saved_text(&self, key: TextKey, read: &mut TextPageCache) -> PgResult<Option<String>> {
        let texts = match read.entry(text_slot(key)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(self.read_text_page(key)?),
        };
        Ok(texts.iter().find(|saved| saved.0 == key).map(|saved| saved.2.clone()))
    }

    fn read_text_page(&self, key: TextKey) -> PgResult<Vec<SavedText>> {
        Ok(serde_json::from_slice(&self.pages.read_slot(text_slot(key))?).unwrap_or_default())
    }

    /// Saves a SQL or plan text. If its page is full, the texts that expire first are evicted. A text that alone
    /// exceeds a page is truncated.
    fn save_text(&self, key: TextKey, until_s: u64, text: &str, now_s: u64) -> PgResult<()> {
        let mut texts = self.read_text_page(key)?;
        if texts.iter().any(|saved| saved.0 == key && saved.1 >= until_s) {
            return Ok(());
        }
        texts.retain(|saved| saved.0 != key && saved.1 >= now_s);
        texts.insert(0, (key, until_s, text.into()));
        texts.sort_by_key(|saved| Reverse(saved.1));
        loop {
            let json = to_json(&texts);
            if json.len() <= PAGE_BYTES {
                return self.pages.write_slot(text_slot(key), json.as_bytes());
            } else if let [(_, _, text)] = &mut texts[..] {
                text.replace_range(text.floor_char_boundary(text.len() * 9 / 10).., "…");
            } else if texts.pop().is_some_and(|dropped| dropped.0 == key) {
                return Ok(());
            }
        }
    }
}

fn text_slot((StatementKey(role, database, id), plan): TextKey) -> u64 {
    let hash = id.cast_unsigned() ^ (u64::from(role) << 32) ^ u64::from(database ^ plan.unwrap_or(0));
    FIRST_TEXT_SLOT + u64::from(plan.is_some()) * TEXT_SLOT_COUNT + hash % TEXT_SLOT_COUNT
}

use super::store::WEEK_S;
use super::*;
use redoubt_error::{PgError, PgResult};
use serde_json::Value;

const START_S: u64 = 1_800_000_000;
const HEAVY: StatementKey = StatementKey(10, 5, -1);

#[derive(Default)]
struct Memory {
    slots: BTreeMap<u64, Vec<u8>>,
    writes_left: Option<usize>,
}

impl Pages for Arc<Mutex<Memory>> {
    fn read(&self, slot: u64) -> PgResult<Vec<u8>> {
        Ok(self.lock().slots.get(&slot).cloned().unwrap_or_default())
    }

    fn write(&self, slot: u64, content: &[u8]) -> PgResult<()> {
        assert!(slot < SLOTS && content.len() <= PAGE_BYTES);
        let mut memory = self.lock();
        if let Some(left) = &mut memory.writes_left {
            *left = left.checked_sub(1).ok_or_else(|| PgError::internal("fenced"))?;
        }
        memory.slots.insert(slot, content.into());
        Ok(())
    }
}

fn open(memory: &Arc<Mutex<Memory>>) -> History {
    History::new(
        Box::new(memory.clone()),
        EventLog::new(Arc::default(), Box::new(Arc::<Mutex<Memory>>::default())),
    )
}

/// Two sessions run the heavy statement. Each of the others has a role, names and a statement of its own.
fn second(instance: &str, at_s: u64, others: u32) -> Second {
    let (mut summary, mut texts) = (Summary::default(), vec![((HEAVY, None), "heavy".to_string())]);
    summary.measure(instance, Measure::Seconds, 1);
    (0..2).for_each(|_| summary.add_sample(HEAVY, "CPU", "shop", "local", instance));
    for other in 0..others {
        let (key, name) = (StatementKey(100 + other, 5, at_s as i64), format!("{other:\"<63}"));
        summary.add_sample(key, "Lock:tuple", &name, &name, instance);
        texts.push(((key, None), "\u{1}é".repeat(1200)));
    }
    Second { at_s, source: (instance.into(), START_S), summary, texts }
}

/// The width of a bar, all samples, and the first statement.
fn shown(history: &History, by: Dimension, window_s: u64, to_s: u64, now_s: u64) -> (u64, u64, String) {
    let viewer = Viewer { sees_all: true, roles: BTreeMap::new(), databases: BTreeMap::new() };
    let report = history
        .report(&viewer, &Period { window_s, to_s: Some(to_s) }, by, &TopSql::default(), now_s + SETTLED_S)
        .unwrap();
    let bars = report["layers"].as_array().unwrap().iter().flat_map(|one| one["samples"].as_array().unwrap());
    let first = report["statements"][0]["query"].as_str().unwrap_or_default();
    (report["bar_s"].as_u64().unwrap(), bars.filter_map(Value::as_u64).sum(), first.into())
}

#[test]
fn a_week_is_kept_and_older_times_are_coarser() {
    let (memory, now_s) = (Arc::default(), START_S + WEEK_S + 86_400);
    let writer = open(&memory);
    for at_s in (START_S..now_s).step_by(60) {
        writer.record(second("a", at_s, 0));
        if at_s % 300 == 240 {
            writer.save(at_s + 1).unwrap();
        }
    }
    for (window_s, ago_s, bar_s, minutes) in [
        (60, 0, 10, 1),
        (3600, 0, 30, 60),
        (60, 7200, 60, 1),
        (86_400, 0, 1200, 1440),
        (60, WEEK_S - 60, 600, 10),
        (u64::MAX, 0, 7200, 7 * 1440),
    ] {
        let seen = shown(&open(&memory), Dimension::Wait, window_s, now_s - ago_s, now_s);
        assert_eq!(seen, (bar_s, 2 * minutes, "heavy".into()), "{window_s} s, {ago_s} s ago");
    }
    assert_eq!(shown(&writer, Dimension::Wait, 60, now_s, now_s), (1, 2, "heavy".into()));
    assert_eq!(shown(&writer, Dimension::Wait, WEEK_S, u64::MAX, now_s + WEEK_S).1, 0);
}

#[test]
fn a_flood_of_names_is_cut_and_the_totals_stay() {
    use Dimension::*;
    let memory = Arc::default();
    let writer = open(&memory);
    (1..=16).for_each(|id| writer.record(second(&format!("instance-{id}"), START_S + id, 98)));
    writer.save(START_S + 60).unwrap();
    for by in [Wait, Statement, Role, Application, Client, Instance] {
        assert_eq!(shown(&open(&memory), by, 60, u64::MAX, START_S + 60), (10, 1600, "heavy".into()));
    }
}

#[test]
fn the_next_writer_completes_a_save_and_counts_nothing_twice() {
    for writes in 0..7 {
        let slots = (0..SLOTS).map(|slot| (slot, b"[\xff".to_vec())).collect();
        let memory = Arc::new(Mutex::new(Memory { slots, writes_left: Some(writes) }));
        let (writer, reader, mut answer) = (open(&memory), open(&memory), News::default());
        for at_s in START_S..START_S + 30 {
            writer.record(second("a", at_s, 0));
            reader.record(second("b", at_s, 0));
            let news = reader.news_for(&answer);
            writer.receive(&news, at_s);
            answer = writer.news_for(&news);
            reader.receive(&answer, at_s);
            assert_eq!((news.seconds.len(), answer.seconds.len()), (1, 1));
        }
        writer.save(START_S + 25).unwrap_err();
        memory.lock().writes_left = None;
        reader.save(START_S + 30).unwrap();
        for window_s in [60, 7200, 86_400, WEEK_S] {
            for history in [&reader, &open(&memory)] {
                assert_eq!(shown(history, Dimension::Instance, window_s, u64::MAX, START_S + 30).1, 120);
            }
        }
    }
}

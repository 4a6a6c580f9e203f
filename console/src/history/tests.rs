use super::store::WEEK_S;
use super::*;
use redoubt_error::{PgError, PgResult};
use serde_json::{Value, json};

const START_S: u64 = 1_800_000_000;
const BUSIEST_STATEMENT: StatementKey = StatementKey(10, 5, -1);

#[derive(Default)]
struct MemoryPages {
    slots: BTreeMap<u64, Vec<u8>>,
    writes_left: Option<usize>,
}

impl HistoryPages for Arc<Mutex<MemoryPages>> {
    fn read_slot(&self, slot: u64) -> PgResult<Vec<u8>> {
        Ok(self.lock().slots.get(&slot).cloned().unwrap_or_default())
    }

    fn write_slot(&self, slot: u64, content: &[u8]) -> PgResult<()> {
        assert!(slot < TOTAL_PAGE_SLOTS && content.len() <= PAGE_BYTES);
        let mut memory = self.lock();
        if let Some(left) = &mut memory.writes_left {
            *left = left.checked_sub(1).ok_or_else(|| PgError::internal("fenced"))?;
        }
        memory.slots.insert(slot, content.into());
        Ok(())
    }
}

fn open_history(memory: &Arc<Mutex<MemoryPages>>) -> LoadHistory {
    LoadHistory::new(
        Box::new(memory.clone()),
        EventLog::new(Arc::default(), Box::new(Arc::<Mutex<MemoryPages>>::default())),
    )
}

/// Builds an activity sample. Two of its sessions run the busiest statement, and `others` further sessions each have a
/// distinct role, names and statement.
fn sample(instance: &str, at_s: u64, others: u32) -> ActivitySample {
    let (mut summary, mut texts) =
        (PeriodSummary::default(), vec![((BUSIEST_STATEMENT, None), "heavy".to_string())]);
    summary.add_metric(instance, Metric::SampleCount, 1);
    (0..2).for_each(|_| summary.add_sample(BUSIEST_STATEMENT, "CPU", "shop", "local", instance));
    for other in 0..others {
        let (key, name) = (StatementKey(100 + other, 5, at_s as i64), format!("{other:\"<63}"));
        summary.add_sample(key, "Lock:tuple", &name, &name, instance);
        texts.push(((key, None), "\u{1}é".repeat(1200)));
    }
    ActivitySample { at_s, source: (instance.into(), START_S), summary, texts }
}

/// Returns a report's bar width, total sample count and first statement.
fn report_outline(
    history: &LoadHistory,
    by: Dimension,
    window_s: u64,
    to_s: u64,
    now_s: u64,
) -> (u64, u64, String) {
    let viewer = ViewerPrivileges { sees_all: true, roles: BTreeMap::new(), databases: BTreeMap::new() };
    let report = history
        .build_report(
            &viewer,
            &Period { window_s, to_s: Some(to_s) },
            by,
            &TopSqlOptions::default(),
            now_s + PROPAGATION_DELAY_S,
        )
        .unwrap();
    let bars = report["layers"].as_array().unwrap().iter().flat_map(|one| one["samples"].as_array().unwrap());
    let first = report["statements"][0]["query"].as_str().unwrap_or_default();
    (report["bar_s"].as_u64().unwrap(), bars.filter_map(Value::as_u64).sum(), first.into())
}

#[test]
fn history_keeps_a_week_with_older_samples_at_lower_resolution() {
    let (memory, now_s) = (Arc::default(), START_S + WEEK_S + 86_400);
    let writer = open_history(&memory);
    for at_s in (START_S..now_s).step_by(60) {
        writer.record_sample(sample("a", at_s, 0));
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
        let seen = report_outline(&open_history(&memory), Dimension::Wait, window_s, now_s - ago_s, now_s);
        assert_eq!(seen, (bar_s, 2 * minutes, "heavy".into()), "{window_s} s, {ago_s} s ago");
    }
    assert_eq!(report_outline(&writer, Dimension::Wait, 60, now_s, now_s), (1, 2, "heavy".into()));
    assert_eq!(report_outline(&writer, Dimension::Wait, WEEK_S, u64::MAX, now_s + WEEK_S).1, 0);
}

#[test]
fn many_distinct_names_are_trimmed_without_changing_totals() {
    use Dimension::*;
    let memory = Arc::default();
    let writer = open_history(&memory);
    (1..=16).for_each(|id| writer.record_sample(sample(&format!("instance-{id}"), START_S + id, 98)));
    writer.save(START_S + 60).unwrap();
    for by in [Wait, Statement, Role, Application, Client, Instance] {
        assert_eq!(
            report_outline(&open_history(&memory), by, 60, u64::MAX, START_S + 60),
            (10, 1600, "heavy".into())
        );
    }
}

#[test]
fn the_next_writer_completes_an_interrupted_history_save_without_double_counting() {
    for writes in 0..7 {
        let slots = (0..TOTAL_PAGE_SLOTS).map(|slot| (slot, b"[\xff".to_vec())).collect();
        let memory = Arc::new(Mutex::new(MemoryPages { slots, writes_left: Some(writes) }));
        let (writer, reader, mut answer) =
            (open_history(&memory), open_history(&memory), HistorySyncMessage::default());
        for at_s in START_S..START_S + 30 {
            writer.record_sample(sample("a", at_s, 0));
            reader.record_sample(sample("b", at_s, 0));
            let news = reader.build_update(&answer);
            writer.merge_update(&news, at_s);
            answer = writer.build_update(&news);
            reader.merge_update(&answer, at_s);
            assert_eq!((news.seconds.len(), answer.seconds.len()), (1, 1));
        }
        writer.save(START_S + 25).unwrap_err();
        memory.lock().writes_left = None;
        reader.save(START_S + 30).unwrap();
        for window_s in [60, 7200, 86_400, WEEK_S] {
            for history in [&reader, &open_history(&memory)] {
                assert_eq!(
                    report_outline(history, Dimension::Instance, window_s, u64::MAX, START_S + 30).1,
                    120
                );
            }
        }
    }
}

#[test]
fn sorting_and_search_include_statements_outside_the_top_list() {
    let (memory, mut one) = (Arc::default(), sample("a", START_S, 0));
    for id in 1..=40 {
        let figures =
            StatementStats { calls: id, time_us: 1000 - id, rows: id % 7 * id, ..StatementStats::default() };
        let key = StatementKey(10, 5, id as i64);
        one.summary.statements.insert(key, figures);
        one.texts.push(((key, None), format!("Ünique {id:02}")));
    }
    [(10, 94), (500, 5), (9000, 1)].into_iter().for_each(|(us, count)| one.summary.add_latency(us, count));
    let writer = open_history(&memory);
    writer.record_sample(one);
    writer.save(START_S + 1).unwrap();
    let report = |top: Value| {
        let viewer = ViewerPrivileges {
            sees_all: true,
            roles: [(10, "ann".into())].into(),
            databases: BTreeMap::new(),
        };
        let (period, top) =
            (Period { window_s: 10, to_s: Some(START_S + 10) }, serde_json::from_value(top).unwrap());
        open_history(&memory).build_report(&viewer, &period, Dimension::Wait, &top, START_S + 60).unwrap()
    };
    for (sort, search, first, count) in [
        ("load", "", "heavy", 25),
        ("calls", "", "Ünique 40", 25),
        ("total_time", "", "Ünique 01", 25),
        ("mean_time", "ünique", "Ünique 01", 25),
        ("rows_per_call", "", "Ünique 06", 25),
        ("load", " ANN  39 ", "Ünique 39", 1),
    ] {
        let rows = report(json!({ "sort": sort, "search": search }))["statements"].take();
        assert_eq!(
            (rows[0]["query"].as_str(), rows.as_array().unwrap().len()),
            (Some(first), count),
            "{sort}"
        );
    }
    assert_eq!(report(json!({}))["percentiles_ms"], json!({ "p50": [0.01], "p95": [0.5], "p99": [0.5] }));
}

/// Creates a load history for the instance `name`, whose events are saved in `memory`.
fn history_with_events(name: &str, memory: &Arc<Mutex<MemoryPages>>) -> (Arc<RecentEvents>, LoadHistory) {
    let recent = Arc::<RecentEvents>::default();
    recent.set_instance_name(name);
    let events = EventLog::new(recent.clone(), Box::new(memory.clone()));
    (recent, LoadHistory::new(Box::new(Arc::<Mutex<MemoryPages>>::default()), events))
}

/// Returns the messages and counts of all events, newest first.
fn list_events(history: &LoadHistory) -> Vec<(String, u64)> {
    let list = history.events.list();
    let events = list["events"].as_array().unwrap().iter();
    events
        .map(|event| (event["message"].as_str().unwrap().into(), event["count"].as_u64().unwrap()))
        .collect()
}

#[test]
fn many_events_of_one_kind_are_bounded_and_do_not_evict_other_kinds() {
    let memory = Arc::default();
    let (recent, writer) = history_with_events("a", &memory);
    recent.record(0, EventKind::Failover, EventLevel::Info, "rare", "");
    for at_ms in 1..=300 {
        let detail = if at_ms % 9 == 0 { "\u{1}é".repeat(5000) } else { "x".repeat(300) };
        recent.record(at_ms, EventKind::Backup, EventLevel::Info, &format!("number {at_ms}"), &detail);
        recent.record(at_ms, EventKind::Repair, EventLevel::Warning, "repeated", "");
        assert!(writer.events.save_unsaved_events().unwrap());
    }
    assert!(!writer.events.save_unsaved_events().unwrap());
    let saved = list_events(&history_with_events("b", &memory).1);
    assert!(list_events(&writer).iter().all(|event| saved.contains(event)));
    assert!((60..200).contains(&saved.len()), "{}", saved.len());
    for (message, count) in [("rare", 1), ("repeated", 300), ("number 300", 1)] {
        assert!(saved.contains(&(message.into(), count)), "{message}");
    }
    assert_eq!(memory.lock().slots.len(), 1 + 1 + 8);
}

#[test]
fn new_writer_saves_the_previous_writers_events_exactly_once() {
    for writes in 0..2 {
        let slots = (0..50).map(|slot| (slot, b"[\xff".to_vec())).collect();
        let memory = Arc::new(Mutex::new(MemoryPages { slots, writes_left: Some(writes) }));
        let ((of_writer, writer), (of_reader, reader)) =
            (history_with_events("a", &memory), history_with_events("b", &memory));
        of_writer.record(1, EventKind::Restart, EventLevel::Info, "first", "");
        of_reader.record(2, EventKind::Restart, EventLevel::Info, "second", "");
        let mut answer = HistorySyncMessage::default();
        for sent in [(0, 1), (2, 0), (0, 0)] {
            let news = reader.build_update(&answer);
            writer.merge_update(&news, START_S);
            answer = writer.build_update(&news);
            reader.merge_update(&answer, START_S);
            assert_eq!((news.events.len(), answer.events.len()), sent);
        }
        writer.events.save_unsaved_events().unwrap_err();
        memory.lock().writes_left = None;
        reader.events.save_unsaved_events().unwrap();
        assert_eq!(
            list_events(&history_with_events("c", &memory).1),
            [("second".into(), 1), ("first".into(), 1)]
        );
    }
}

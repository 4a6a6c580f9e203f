//! Sends the same queries to Redoubt and PostgreSQL, and compares their responses.

use crate::generators::Servers;
use crate::raw_client::{Message, RawClient};
use std::collections::BTreeMap;

/// The settings of both sessions. The timeout keeps any single query from stalling the run.
pub const SESSION_SETTINGS_SQL: &str =
    "SET statement_timeout = '5s'; SET client_min_messages = error; SET jit = off";
/// The SQLSTATE of a cancelled query.
const QUERY_CANCELED: &str = "57014";
/// The SQLSTATE of a scalar subquery that returns more than one row.
const CARDINALITY_VIOLATION: &str = "21000";

const SERVER_NAMES: [&str; 2] = ["PostgreSQL", "Redoubt"];
/// The maximum length of a row in a report.
const MAX_SHOWN_BYTES: usize = 300;

/// A function that extracts the comparable lines from a response.
pub type RowExtractor = fn(&[Message]) -> Vec<String>;

/// A pair of sessions, on Redoubt and on PostgreSQL, with the same tables.
pub struct SessionPair {
    pub redoubt: RawClient,
    pub postgres: RawClient,
}

/// The result of comparing the two servers' responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Both servers returned the same rows.
    Same,
    /// Both servers failed with the same SQLSTATE. Also used if either failed because a scalar subquery returned
    /// several rows, since the plan determines whether that subquery runs at all.
    BothFailed,
    /// Redoubt reports as unsupported something that PostgreSQL supports.
    Unsupported(String),
    /// One of the servers timed out.
    TimedOut,
    /// The responses differ, as this text describes.
    Different(String),
    /// The sessions ran in a different order on the two servers, so their responses need not agree.
    RanInDifferentOrder,
}

impl Comparison {
    /// Replaces this comparison with `outcome` if it is still `Same`, so that the first outcome that is not `Same` is
    /// kept.
    pub(crate) fn keep_first_mismatch(&mut self, statement: &str, outcome: Comparison) {
        if *self == Comparison::Same {
            *self = match outcome {
                Comparison::Different(what) => Comparison::Different(format!("{statement}: {what}")),
                other => other,
            };
        }
    }
}

/// The counts and differences from one seed's queries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComparisonTally {
    /// The number of queries with the same rows.
    pub same_count: usize,
    /// The number of queries that failed on both servers.
    pub both_failed_count: usize,
    /// The number of queries that PostgreSQL runs but Redoubt reports as unsupported.
    pub unsupported_count: usize,
    /// The number of queries that timed out on either server.
    pub timed_out_count: usize,
    /// The number of cases whose comparison stopped early, because their sessions ran in a different order on the two
    /// servers.
    pub different_order_count: usize,
    /// The cases whose results differ, each with a description of the difference.
    pub differences: Vec<(String, String)>,
    /// The number of random schema changes and maintenance steps that have run, by kind.
    pub aging_step_counts: BTreeMap<&'static str, usize>,
    /// The number of reader and standby results that matched the writer's, by the state of the concurrent transaction.
    pub replica_match_counts: BTreeMap<&'static str, usize>,
    /// The numbers of requests, waits and cancels in scripts, and of errors and notices by SQLSTATE.
    pub event_counts: BTreeMap<String, usize>,
    /// The random schema changes and maintenance steps applied to the current tables since the last difference between
    /// the servers was reported. Earlier steps were included in that report.
    pub(crate) schema_change_history: Vec<String>,
}

impl ComparisonTally {
    /// Counts one comparison. `case` is the text that reproduces it.
    pub(crate) fn record(&mut self, case: &str, answers: Comparison) {
        match answers {
            Comparison::Same => self.same_count += 1,
            Comparison::BothFailed => self.both_failed_count += 1,
            Comparison::Unsupported(_) => self.unsupported_count += 1,
            Comparison::TimedOut => {
                println!("timed out: {case}");
                self.timed_out_count += 1;
            }
            Comparison::RanInDifferentOrder => self.different_order_count += 1,
            Comparison::Different(what) => {
                let past = String::from_iter(
                    self.schema_change_history.drain(..).map(|step| format!("\n  aged by: {step};")),
                );
                self.differences.push((format!("{case}{past}"), what));
            }
        }
    }

    /// Returns the total number of comparisons.
    pub fn total_comparisons(&self) -> usize {
        self.same_count
            + self.both_failed_count
            + self.unsupported_count
            + self.timed_out_count
            + self.different_order_count
            + self.differences.len()
    }
}

impl SessionPair {
    /// Opens a session on each server, in the database `postgres`, and runs `set_up`.
    pub fn new(servers: &Servers, set_up: &str) -> Result<SessionPair, String> {
        let mut both = SessionPair {
            redoubt: RawClient::open_session(servers.redoubt_port),
            postgres: RawClient::open_session(servers.postgres_port),
        };
        both.execute(set_up)?;
        both.execute(SESSION_SETTINGS_SQL)?;
        Ok(both)
    }

    /// Runs statements that must succeed on both servers.
    pub fn execute(&mut self, text: &str) -> Result<(), String> {
        for (name, answer) in SERVER_NAMES.iter().zip(self.query_both(text)?) {
            if let Some(error) = first_error(&answer) {
                return Err(format!("{name}: {error}: {text}"));
            }
        }
        Ok(())
    }

    /// Runs a query on both servers and compares the responses.
    pub fn compare_query(&mut self, query: &str, rows: RowExtractor) -> Result<Comparison, String> {
        let [theirs, ours] = self.query_both(query)?;
        Ok(compare_responses(&theirs, &ours, rows))
    }

    /// Runs a query on PostgreSQL and Redoubt concurrently. Returns their responses in that order.
    pub fn query_both(&mut self, query: &str) -> Result<[Vec<Message>; 2], String> {
        let mut clients = [&mut self.postgres, &mut self.redoubt];
        for client in &mut clients {
            client.send(b'Q', &[query.as_bytes(), b"\0"].concat());
        }
        let answers = clients.map(RawClient::read_until_ready);
        match answers.iter().position(|answer| answer.last().is_none_or(|last| last.kind != b'Z')) {
            Some(at) => Err(format!("{} closed the connection on: {query}", SERVER_NAMES[at])),
            None => Ok(answers),
        }
    }
}

pub fn compare_responses(theirs: &[Message], ours: &[Message], rows: RowExtractor) -> Comparison {
    compare_named_responses(SERVER_NAMES, theirs, ours, rows)
}

/// Compares the responses of any two named servers, of which the first is the reference.
pub fn compare_named_responses(
    names: [&str; 2],
    theirs: &[Message],
    ours: &[Message],
    rows: RowExtractor,
) -> Comparison {
    let error = |messages: &[Message]| messages.iter().find(|message| message.kind == b'E').cloned();
    let state = |error: &Message| error.error_field(b'C').unwrap_or_default();
    match (error(theirs), error(ours)) {
        (None, None) => {
            let (theirs, ours) = (rows(theirs), rows(ours));
            if theirs == ours {
                Comparison::Same
            } else {
                Comparison::Different(describe_difference(names, &theirs, &ours))
            }
        }
        (Some(a), Some(b)) if state(&a) == state(&b) => Comparison::BothFailed,
        (a, b) if [&a, &b].into_iter().flatten().any(|error| state(error) == QUERY_CANCELED) => {
            Comparison::TimedOut
        }
        (a, b) if [&a, &b].into_iter().flatten().any(|error| state(error) == CARDINALITY_VIOLATION) => {
            Comparison::BothFailed
        }
        (None, Some(error)) if state(&error) == "0A000" => Comparison::Unsupported(error.error_text()),
        (a, b) => {
            let says =
                |error: Option<Message>| error.map_or_else(|| "rows".into(), |error| error.error_text());
            Comparison::Different(format!("{}: {}; {}: {}", names[0], says(a), names[1], says(b)))
        }
    }
}

/// Returns the SQLSTATE and message of a response's error, if it has one.
pub fn first_error(answer: &[Message]) -> Option<String> {
    answer.iter().find(|message| message.kind == b'E').map(Message::error_text)
}

/// Runs statements that must succeed, and returns their sorted rows.
pub fn query_rows(client: &mut RawClient, query: &str) -> Result<Vec<String>, String> {
    let answer = client.query(query);
    first_error(&answer).map_or_else(|| Ok(sorted_rows(&answer)), |error| Err(format!("{query}: {error}")))
}

/// Returns a response's rows as text.
pub fn rows_as_text(messages: &[Message]) -> Vec<String> {
    messages
        .iter()
        .filter(|message| message.kind == b'D')
        .map(|row| row.row_values().into_iter().map(value_text).collect::<Vec<_>>().join("|"))
        .collect()
}

pub fn sorted_rows(messages: &[Message]) -> Vec<String> {
    let mut rows = rows_as_text(messages);
    rows.sort_unstable();
    rows
}

pub fn rows_and_tags(answer: &[Message]) -> Vec<String> {
    let tags = answer.iter().filter(|message| message.kind == b'C');
    sorted_rows(answer)
        .into_iter()
        .chain(tags.map(|tag| String::from_utf8_lossy(&tag.body).replace('\0', "")))
        .collect()
}

fn value_text(value: Option<&[u8]>) -> String {
    value.map_or_else(|| "NULL".into(), |value| normalize_number(&String::from_utf8_lossy(value)).into())
}

/// Normalizes a value by removing a decimal number's trailing zeros and the sign of zero. The plan determines which of
/// several equal numbers represents a group: 1.0 or 1.00, 0 or -0.
pub fn normalize_number(text: &str) -> &str {
    if text == "-0" {
        return "0";
    }
    let is_decimal = text.contains('.') && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'-'));
    if is_decimal { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

fn describe_difference([they, we]: [&str; 2], theirs: &[String], ours: &[String]) -> String {
    let cut = |row: &String| {
        if row.len() > MAX_SHOWN_BYTES {
            format!("{row:.MAX_SHOWN_BYTES$}... ({} bytes)", row.len())
        } else {
            row.clone()
        }
    };
    let only = |these: &[String], others: &[String]| {
        let found: Vec<String> = these.iter().filter(|row| !others.contains(row)).map(cut).take(3).collect();
        found.join(" / ")
    };
    let at = theirs.iter().zip(ours).take_while(|(a, b)| a == b).count();
    format!(
        "row {}: {:?} against {:?}; {they}: {} rows, only there: {}; {we}: {} rows, only there: {}",
        at + 1,
        theirs.get(at).map(cut),
        ours.get(at).map(cut),
        theirs.len(),
        only(theirs, ours),
        ours.len(),
        only(ours, theirs)
    )
}

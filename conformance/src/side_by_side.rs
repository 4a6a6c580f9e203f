//! The same queries to Redoubt and to PostgreSQL, and what their answers say of each other.

use crate::generators::Servers;
use crate::raw_client::{Message, RawClient};
use std::collections::BTreeMap;

/// Settings of both sessions: no query may hold the run up.
pub const SETTINGS: &str = "SET statement_timeout = '5s'; SET client_min_messages = error; SET jit = off";
/// What a query that was stopped says.
const QUERY_CANCELED: &str = "57014";
/// What a subquery says that has too many rows for a value.
const CARDINALITY_VIOLATION: &str = "21000";

const NAMES: [&str; 2] = ["PostgreSQL", "Redoubt"];
/// How much of a row a report shows.
const SHOWN_BYTES: usize = 300;

/// What is compared of an answer.
pub type Rows = fn(&[Message]) -> Vec<String>;

/// Two sessions over the same tables.
pub struct SideBySide {
    pub ours: RawClient,
    pub theirs: RawClient,
}

/// How two answers compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answers {
    /// The same rows.
    Same,
    /// Both refuse, with the same SQLSTATE; or one met a subquery with too many rows: whether it is asked at all is up
    /// to the plan.
    Refused,
    /// Redoubt says that it does not support something that PostgreSQL does.
    Unsupported(String),
    /// One of them took too long.
    TimedOut,
    /// What differs.
    Different(String),
    /// Sessions did not run in the same order on both, so that their answers need not agree.
    Unordered,
}

impl Answers {
    /// Makes this the first outcome of a case that is not `Same`.
    pub(crate) fn keep_first(&mut self, statement: &str, outcome: Answers) {
        if *self == Answers::Same {
            *self = match outcome {
                Answers::Different(what) => Answers::Different(format!("{statement}: {what}")),
                other => other,
            };
        }
    }
}

/// What one seed's queries came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Queries with the same rows.
    pub same: usize,
    /// Queries that both refuse.
    pub refused: usize,
    /// Queries that only PostgreSQL supports.
    pub unsupported: usize,
    /// Queries that took too long on either side.
    pub timed_out: usize,
    /// Cases that were compared only until their sessions ran in different orders.
    pub unordered: usize,
    /// The others, each with what differs.
    pub different: Vec<(String, String)>,
    /// How many steps of each kind have aged the tables.
    pub aged: BTreeMap<&'static str, usize>,
    /// How many answers of a reader or a standby were the writer's, by what went on beside them.
    pub on_replicas: BTreeMap<&'static str, usize>,
    /// How many requests, waits and cancels the scripts have had, and how many errors and notices of each SQLSTATE.
    pub events: BTreeMap<String, usize>,
    /// The steps that have aged the current tables since the last difference, which has the earlier ones.
    pub(crate) past: Vec<String>,
}

impl Tally {
    /// Counts one comparison. `case` is the text that repeats it.
    pub(crate) fn record(&mut self, case: &str, answers: Answers) {
        match answers {
            Answers::Same => self.same += 1,
            Answers::Refused => self.refused += 1,
            Answers::Unsupported(_) => self.unsupported += 1,
            Answers::TimedOut => {
                println!("timed out: {case}");
                self.timed_out += 1;
            }
            Answers::Unordered => self.unordered += 1,
            Answers::Different(what) => {
                let past = String::from_iter(self.past.drain(..).map(|step| format!("\n  aged by: {step};")));
                self.different.push((format!("{case}{past}"), what));
            }
        }
    }

    /// How many comparisons there were.
    pub fn total(&self) -> usize {
        self.same + self.refused + self.unsupported + self.timed_out + self.unordered + self.different.len()
    }
}

impl SideBySide {
    /// A session with each server, in its database `postgres`, after `set_up`.
    pub fn new(servers: &Servers, set_up: &str) -> Result<SideBySide, String> {
        let mut both = SideBySide {
            ours: RawClient::session(servers.our_port),
            theirs: RawClient::session(servers.their_port),
        };
        both.execute(set_up)?;
        both.execute(SETTINGS)?;
        Ok(both)
    }

    /// Runs statements that must succeed on both.
    pub fn execute(&mut self, text: &str) -> Result<(), String> {
        for (name, answer) in NAMES.iter().zip(self.answers(text)?) {
            if let Some(error) = error_of(&answer) {
                return Err(format!("{name}: {error}: {text}"));
            }
        }
        Ok(())
    }

    /// One query to both.
    pub fn ask(&mut self, query: &str, rows: Rows) -> Result<Answers, String> {
        let [theirs, ours] = self.answers(query)?;
        Ok(compare(&theirs, &ours, rows))
    }

    /// PostgreSQL's and Redoubt's. The servers work at the same time.
    pub fn answers(&mut self, query: &str) -> Result<[Vec<Message>; 2], String> {
        let mut clients = [&mut self.theirs, &mut self.ours];
        for client in &mut clients {
            client.send(b'Q', &[query.as_bytes(), b"\0"].concat());
        }
        let answers = clients.map(RawClient::until_ready);
        match answers.iter().position(|answer| answer.last().is_none_or(|last| last.kind != b'Z')) {
            Some(at) => Err(format!("{} closed the connection on: {query}", NAMES[at])),
            None => Ok(answers),
        }
    }
}

pub fn compare(theirs: &[Message], ours: &[Message], rows: Rows) -> Answers {
    compare_named(NAMES, theirs, ours, rows)
}

/// The same for any two servers, of which the first is right.
pub fn compare_named(names: [&str; 2], theirs: &[Message], ours: &[Message], rows: Rows) -> Answers {
    let error = |messages: &[Message]| messages.iter().find(|message| message.kind == b'E').cloned();
    let state = |error: &Message| error.field(b'C').unwrap_or_default();
    match (error(theirs), error(ours)) {
        (None, None) => {
            let (theirs, ours) = (rows(theirs), rows(ours));
            if theirs == ours { Answers::Same } else { Answers::Different(difference(names, &theirs, &ours)) }
        }
        (Some(a), Some(b)) if state(&a) == state(&b) => Answers::Refused,
        (a, b) if [&a, &b].into_iter().flatten().any(|error| state(error) == QUERY_CANCELED) => {
            Answers::TimedOut
        }
        (a, b) if [&a, &b].into_iter().flatten().any(|error| state(error) == CARDINALITY_VIOLATION) => {
            Answers::Refused
        }
        (None, Some(error)) if state(&error) == "0A000" => Answers::Unsupported(error.error()),
        (a, b) => {
            let says = |error: Option<Message>| error.map_or_else(|| "rows".into(), |error| error.error());
            Answers::Different(format!("{}: {}; {}: {}", names[0], says(a), names[1], says(b)))
        }
    }
}

/// The SQLSTATE and message of an answer's error.
pub fn error_of(answer: &[Message]) -> Option<String> {
    answer.iter().find(|message| message.kind == b'E').map(Message::error)
}

/// The sorted rows of statements that must succeed.
pub fn ask_rows(client: &mut RawClient, query: &str) -> Result<Vec<String>, String> {
    let answer = client.query(query);
    error_of(&answer).map_or_else(|| Ok(sorted_rows(&answer)), |error| Err(format!("{query}: {error}")))
}

/// The rows as text.
pub fn rows(messages: &[Message]) -> Vec<String> {
    messages
        .iter()
        .filter(|message| message.kind == b'D')
        .map(|row| row.values().into_iter().map(shown).collect::<Vec<_>>().join("|"))
        .collect()
}

pub fn sorted_rows(messages: &[Message]) -> Vec<String> {
    let mut rows = rows(messages);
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

fn shown(value: Option<&[u8]>) -> String {
    value.map_or_else(|| "NULL".into(), |value| plain_number(&String::from_utf8_lossy(value)).into())
}

/// A value; a decimal number without the zeros at its end or the sign of zero. Of numbers that are equal, which one
/// stands for all of them is up to the plan: 1.0 or 1.00, 0 or -0.
pub fn plain_number(text: &str) -> &str {
    if text == "-0" {
        return "0";
    }
    let is_decimal = text.contains('.') && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'-'));
    if is_decimal { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

fn difference([they, we]: [&str; 2], theirs: &[String], ours: &[String]) -> String {
    let cut = |row: &String| {
        if row.len() > SHOWN_BYTES {
            format!("{row:.SHOWN_BYTES$}... ({} bytes)", row.len())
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

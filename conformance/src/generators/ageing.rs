//! Gives any table a past, alike on both servers: long values, columns that came and went, later indexes, policies,
//! triggers and a subscriber.
//!
//! A step is a template of `steps.rs`, filled in from PostgreSQL's catalogs. The table's own columns keep their names and
//! order, so a generator's statements stay valid unless they count on the number of columns. Steps run in sessions of their
//! own, as migrations do. The first difference ends the seed, because the tables are no longer alike after it.

pub(super) mod steps;
mod subscriber;
mod table;
mod values;

use super::Servers;
use crate::dice::Dice;
use crate::raw_client::{Message, RawClient};
use crate::side_by_side::{Answers, SideBySide, Tally, compare, error_of, rows_and_tags, sorted_rows};
use steps::{Effect, Kind};
use subscriber::Subscriber;
use table::Table;

/// Reads and forgets the rows that the triggers of aged tables have seen.
pub(super) const TRIGGER_LOG: &str = "DELETE FROM ageing.log RETURNING *";

/// For a session of PostgreSQL, whose trigger functions otherwise fail once a field of their row has another type.
pub(super) const REPLAN: &str = "DISCARD PLANS";

/// A server with a replication slot writes rows in another way, so most of the time it has none. These count steps.
const FIRST_SUBSCRIPTION: usize = 20;
const SUBSCRIPTION_LENGTH: usize = 40;
const SUBSCRIPTION_PERIOD: usize = 120;
/// How often a step is drawn until one fits the table.
const DRAWS: usize = 8;
pub(super) const PROGRAM_LIMIT_EXCEEDED: &str = "54000";

pub(super) struct Ageing {
    pub both: SideBySide,
    pub dice: Dice,
    /// Each as often as its weight says.
    kinds: Vec<&'static Kind>,
    /// How many steps PostgreSQL was given.
    steps: usize,
    subscriber: Option<Subscriber>,
    /// The step at which the next subscription begins, or the current one has begun.
    subscription_step: usize,
}

/// One that PostgreSQL has run.
struct Step {
    kind: &'static Kind,
    sql: String,
    answer: Vec<Message>,
}

impl Ageing {
    /// `further` are the kinds besides [`steps::HARMLESS`] that the generator's statements can bear.
    pub(super) fn new(servers: &Servers, seed: u64, further: &[&'static Kind]) -> Result<Ageing, String> {
        let mut both = SideBySide::new(servers, include_str!("ageing/objects.sql"))?;
        both.execute("RESET statement_timeout; SET synchronous_commit = off; SET TimeZone = 'UTC'")?;
        let kinds = steps::HARMLESS.iter().chain(further.iter().copied());
        Ok(Ageing {
            both,
            // The generator's own dice start from the seed itself.
            dice: Dice::new(seed ^ (1 << 32)),
            kinds: kinds.flat_map(|kind| std::iter::repeat_n(kind, kind.weight)).collect(),
            steps: 0,
            subscriber: None,
            // A subscription is tied to one instance's port.
            subscription_step: if servers.has_switchovers { usize::MAX / 2 } else { FIRST_SUBSCRIPTION },
        })
    }

    /// What to put after SET ROLE. The role `bound` may do what the tables' owner may, but policies apply to it.
    pub(super) fn role(&mut self) -> &'static str {
        if self.dice.in_hundred(40) { "bound" } else { "NONE" }
    }

    /// Takes so many steps on a table, updates some rows and compares all. No other session may be in a transaction.
    pub(super) fn age(&mut self, table: &str, steps: usize, tally: &mut Tally) -> Result<(), String> {
        if self.steps >= self.subscription_step + SUBSCRIPTION_LENGTH {
            self.unsubscribe(tally)?;
        }
        if self.subscriber.is_none() && self.steps >= self.subscription_step {
            tally.past.push(format!("-- {table} gets a subscriber"));
            self.subscriber = Some(Subscriber::start(&mut self.both, table)?);
            self.subscription_step = self.steps;
        }
        self.both.execute("DELETE FROM ageing.log")?;
        for kind in std::iter::repeat_n(None, steps).chain([Some(&steps::UPDATES)]) {
            if let Some(step) = self.draw(table, kind)? {
                self.repeat(step, tally)?;
            }
        }
        self.compare_rows(table)
    }

    /// Gives new tables a past.
    pub(super) fn age_each(&mut self, tables: &[&str], tally: &mut Tally) -> Result<(), String> {
        tables.iter().try_for_each(|table| {
            let steps = 1 + self.dice.roll(8);
            self.age(table, steps, tally)
        })
    }

    /// A few steps on one of these, by preference the one that has a subscriber.
    pub(super) fn age_one_of(&mut self, tables: &[&str], tally: &mut Tally) -> Result<(), String> {
        let published =
            tables.iter().find(|table| self.subscriber.as_ref().is_some_and(|it| it.table == **table));
        let table = published.filter(|_| self.dice.in_hundred(50)).unwrap_or_else(|| self.dice.pick(tables));
        let steps = 1 + self.dice.roll(4);
        self.age(table, steps, tally)
    }

    /// Takes each step of a kind that fits the table.
    pub(super) fn take_each(
        &mut self,
        table: &str,
        kind: &'static Kind,
        tally: &mut Tally,
    ) -> Result<(), String> {
        let described = Table::read(&mut self.both.theirs, table)?;
        for template in kind.templates {
            if let Some(step) = self.try_on_theirs(&described, kind, template)? {
                self.repeat(step, tally)?;
            }
        }
        self.compare_rows(table)
    }

    /// Ages a table in PostgreSQL alone, and returns the steps that can be part of a script.
    pub(super) fn rehearse(
        &mut self,
        table: &str,
        steps: usize,
        tally: &mut Tally,
    ) -> Result<Vec<String>, String> {
        let mut script = Vec::new();
        for _ in 0..steps {
            let step = self.draw(table, None)?.filter(|step| error_of(&step.answer).is_none());
            if let Some(step) = step.filter(|step| !step.sql.starts_with("VACUUM")) {
                *tally.aged.entry(step.kind.name).or_default() += 1;
                script.push(step.sql);
            }
        }
        Ok(script)
    }

    /// Compares the subscriber's copy and ends it. A generator calls this before it commits DDL of its own, and at its end.
    pub(super) fn unsubscribe(&mut self, tally: &mut Tally) -> Result<(), String> {
        let Some(subscriber) = self.subscriber.take() else { return Ok(()) };
        self.subscription_step += SUBSCRIPTION_PERIOD;
        *tally.aged.entry("subscriber").or_default() += subscriber.finish(&mut self.both.ours)?;
        tally.past.push("-- the subscription ends".into());
        Ok(())
    }

    fn draw(&mut self, table: &str, kind: Option<&'static Kind>) -> Result<Option<Step>, String> {
        let table = Table::read(&mut self.both.theirs, table)?;
        for _ in 0..DRAWS {
            let kind = kind.unwrap_or_else(|| *self.dice.pick(&self.kinds));
            let template = *self.dice.pick(kind.templates);
            if let Some(step) = self.try_on_theirs(&table, kind, template)? {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }

    /// Nothing if the template does not fit the table. PostgreSQL is the judge of that for DDL and for the size of keys.
    fn try_on_theirs(
        &mut self,
        table: &Table,
        kind: &'static Kind,
        template: &str,
    ) -> Result<Option<Step>, String> {
        if kind.effect == Effect::Unpublished && self.subscriber.is_some() {
            return Ok(None);
        }
        let is_bound = kind.effect == Effect::Rows && table.has_row_security && self.dice.in_hundred(75);
        let template = String::from(if is_bound { "SET LOCAL ROLE bound; " } else { "" })
            + &self.dice.choose(template).replace('#', &self.dice.roll(1_000_000).to_string());
        let Some(sql) = table.fill(&template, &mut self.dice, &mut self.both.theirs)? else {
            return Ok(None);
        };
        self.steps += 1;
        let answer = run(&mut self.both.theirs, &sql);
        if kind.effect != Effect::Rows {
            self.both.theirs.query(REPLAN);
        }
        let fits = error_of(&answer)
            .is_none_or(|error| kind.effect == Effect::Rows && !error.starts_with(PROGRAM_LIMIT_EXCEEDED));
        Ok(fits.then_some(Step { kind, sql, answer }))
    }

    /// Has Redoubt do what PostgreSQL has done.
    fn repeat(&mut self, step: Step, tally: &mut Tally) -> Result<(), String> {
        let answer = run(&mut self.both.ours, &step.sql);
        tally.past.push(step.sql.clone());
        if !are_both_violations(&step.answer, &answer) {
            match compare(&step.answer, &answer, rows_and_tags) {
                Answers::Same => *tally.aged.entry(step.kind.name).or_default() += 1,
                Answers::Refused => {}
                other => return Err(format!("{}: {other:?}", step.sql)),
            }
        }
        match &mut self.subscriber {
            Some(subscriber) if step.kind.effect == Effect::Columns => {
                subscriber.follow_columns(&mut self.both)
            }
            _ => Ok(()),
        }
    }

    fn compare_rows(&mut self, table: &str) -> Result<(), String> {
        let query = format!("SELECT ageing.brief((whole.*)::text) FROM {table} whole; {TRIGGER_LOG}");
        match self.both.ask(&query, sorted_rows)? {
            Answers::Same => Ok(()),
            other => Err(format!("{query}: {other:?}")),
        }
    }
}

/// Of several rows that violate different constraints, policies or limits, either may be met first.
pub(super) fn are_both_violations(theirs: &[Message], ours: &[Message]) -> bool {
    let classes = ["22", "23", "44", "42501", PROGRAM_LIMIT_EXCEEDED];
    [theirs, ours].into_iter().all(|answer| {
        error_of(answer).is_some_and(|error| classes.iter().any(|class| error.starts_with(class)))
    })
}

/// The data of a COPY follow it, as in a script for psql.
fn run(client: &mut RawClient, sql: &str) -> Vec<Message> {
    let Some((command, data)) = sql.split_once("FROM STDIN;\n") else { return client.query(sql) };
    client.send(b'Q', format!("{command}FROM STDIN\0").as_bytes());
    client.send(b'd', data.as_bytes());
    client.send(b'c', b"");
    client.until_ready()
}

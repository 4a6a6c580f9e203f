//! Ages a table: gives it the history that a long-lived table has, in the same way on both servers. This includes
//! TOASTed values, added and dropped columns, new indexes, policies, triggers and a subscriber.
//!
//! Each step is a template from `steps.rs`, filled in from PostgreSQL's catalogs. The table's original columns keep
//! their names and order, so a generator's statements stay valid unless they depend on the number of columns. Steps run
//! in separate sessions, as migrations do. The first difference ends the seed, because the two servers' tables no
//! longer match after it.

pub(super) mod steps;
mod subscriber;
mod table;
mod values;

use super::Servers;
use crate::raw_client::{Message, RawClient};
use crate::rng::SeededRng;
use crate::side_by_side::{
    Comparison, ComparisonTally, SessionPair, compare_responses, first_error, rows_and_tags, sorted_rows,
};
use steps::{StepEffect, StepKind};
use subscriber::Subscriber;
use table::Table;

/// SQL that returns and deletes the rows logged by the test triggers that were added to tables.
pub(super) const DRAIN_TRIGGER_LOG_SQL: &str = "DELETE FROM ageing.log RETURNING *";

/// SQL that discards the cached plans of a PostgreSQL session. Without it, the session's trigger functions would fail
/// after the type of a column of their table is changed.
pub(super) const DISCARD_PLANS_SQL: &str = "DISCARD PLANS";

/// The number of random table changes (steps) before a logical replication subscription is first created. The delay
/// lets most steps run without a subscription, because a server with a replication slot writes rows differently.
const STEPS_BEFORE_FIRST_SUBSCRIPTION: usize = 20;
const SUBSCRIPTION_LENGTH_STEPS: usize = 40;
const SUBSCRIPTION_PERIOD_STEPS: usize = 120;
/// The maximum number of attempts to find a random step that applies to the table.
const MAX_ATTEMPTS: usize = 8;
pub(super) const PROGRAM_LIMIT_EXCEEDED: &str = "54000";

pub(super) struct TableAger {
    pub sessions: SessionPair,
    pub rng: SeededRng,
    /// The kinds of steps to choose from, each repeated as often as its weight.
    step_kinds: Vec<&'static StepKind>,
    /// The number of random schema changes and other steps sent to PostgreSQL so far.
    step_count: usize,
    /// Whether the two servers put the current table's rows into different partitions. The table then gets no row
    /// triggers, because they would show which updates move a row.
    pub(super) do_partitions_differ: bool,
    subscriber: Option<Subscriber>,
    /// The step number at which the next logical replication subscription begins, or at which the current one began.
    subscription_start_step: usize,
}

/// One random change to a table that has been run on PostgreSQL, with PostgreSQL's response.
struct ExecutedStep {
    kind: &'static StepKind,
    sql: String,
    response: Vec<Message>,
}

impl TableAger {
    /// Creates the state for applying random schema changes and maintenance to tables. The changes are chosen from
    /// [`steps::ROW_PRESERVING_STEPS`] and from `extra_kinds`, which lists further kinds that the calling generator's
    /// statements tolerate.
    pub(super) fn new(
        servers: &Servers,
        seed: u64,
        extra_kinds: &[&'static StepKind],
    ) -> Result<TableAger, String> {
        let mut sessions = SessionPair::new(servers, include_str!("ageing/objects.sql"))?;
        sessions.execute("RESET statement_timeout; SET synchronous_commit = off; SET TimeZone = 'UTC'")?;
        let kinds = steps::ROW_PRESERVING_STEPS.iter().chain(extra_kinds.iter().copied());
        Ok(TableAger {
            sessions,
            // Use a different sequence from the generator's own RNG, which starts from the unmodified seed.
            rng: SeededRng::new(seed ^ (1 << 32)),
            step_kinds: kinds.flat_map(|kind| std::iter::repeat_n(kind, kind.weight)).collect(),
            step_count: 0,
            do_partitions_differ: false,
            subscriber: None,
            // A subscription is tied to one instance's port.
            subscription_start_step: if servers.has_switchovers {
                usize::MAX / 2
            } else {
                STEPS_BEFORE_FIRST_SUBSCRIPTION
            },
        })
    }

    /// Returns a random argument for SET ROLE. The role `bound` has the table owner's privileges, but is subject to row
    /// security policies.
    pub(super) fn random_role(&mut self) -> &'static str {
        if self.rng.chance(40) { "bound" } else { "NONE" }
    }

    /// Applies `steps` random schema changes or maintenance steps to a table, updates some rows, and compares all rows
    /// between the servers. No other session may be in a transaction.
    pub(super) fn age_table(
        &mut self,
        table: &str,
        steps: usize,
        tally: &mut ComparisonTally,
    ) -> Result<(), String> {
        if self.step_count >= self.subscription_start_step + SUBSCRIPTION_LENGTH_STEPS {
            self.unsubscribe(tally)?;
        }
        if self.subscriber.is_none() && self.step_count >= self.subscription_start_step {
            tally.schema_change_history.push(format!("-- {table} gets a subscriber"));
            self.subscriber = Some(Subscriber::start(&mut self.sessions, table)?);
            self.subscription_start_step = self.step_count;
        }
        self.sessions.execute("DELETE FROM ageing.log")?;
        for kind in std::iter::repeat_n(None, steps).chain([Some(&steps::UPDATE_STEPS)]) {
            if let Some(step) = self.random_step(table, kind)? {
                self.run_on_redoubt(step, tally)?;
            }
        }
        self.compare_rows(table)
    }

    /// Applies random schema changes and maintenance to each of these newly created tables.
    pub(super) fn age_each_table(
        &mut self,
        tables: &[&str],
        tally: &mut ComparisonTally,
    ) -> Result<(), String> {
        tables.iter().try_for_each(|table| {
            let steps = 1 + self.rng.next_below(8);
            self.age_table(table, steps, tally)
        })
    }

    /// Applies a few random schema changes or maintenance steps to one of these tables, preferring the one that has a
    /// logical replication subscriber.
    pub(super) fn randomly_alter_one_table(
        &mut self,
        tables: &[&str],
        tally: &mut ComparisonTally,
    ) -> Result<(), String> {
        let published =
            tables.iter().find(|table| self.subscriber.as_ref().is_some_and(|it| it.table == **table));
        let table = published.filter(|_| self.rng.chance(50)).unwrap_or_else(|| self.rng.pick(tables));
        let steps = 1 + self.rng.next_below(4);
        self.age_table(table, steps, tally)
    }

    /// Runs every step of one kind that applies to the table.
    pub(super) fn run_all_steps_of_kind(
        &mut self,
        table: &str,
        kind: &'static StepKind,
        tally: &mut ComparisonTally,
    ) -> Result<(), String> {
        let described = Table::read(&mut self.sessions.postgres, table)?;
        for template in kind.templates {
            if let Some(step) = self.try_on_postgres(&described, kind, template)? {
                self.run_on_redoubt(step, tally)?;
            }
        }
        self.compare_rows(table)
    }

    /// Applies random schema changes and maintenance to a table in PostgreSQL only. Returns the statements that can be
    /// included in a replayable script.
    pub(super) fn alter_randomly_in_postgres_only(
        &mut self,
        table: &str,
        steps: usize,
        tally: &mut ComparisonTally,
    ) -> Result<Vec<String>, String> {
        let mut script = Vec::new();
        for _ in 0..steps {
            let step = self.random_step(table, None)?.filter(|step| first_error(&step.response).is_none());
            if let Some(step) = step.filter(|step| !step.sql.starts_with("VACUUM")) {
                *tally.aging_step_counts.entry(step.kind.name).or_default() += 1;
                script.push(step.sql);
            }
        }
        Ok(script)
    }

    /// Compares the logical replication subscriber's copy with the published table, and ends the subscription. A
    /// generator calls this before it commits any DDL itself, and when it finishes.
    pub(super) fn unsubscribe(&mut self, tally: &mut ComparisonTally) -> Result<(), String> {
        let Some(subscriber) = self.subscriber.take() else { return Ok(()) };
        self.subscription_start_step += SUBSCRIPTION_PERIOD_STEPS;
        *tally.aging_step_counts.entry("subscriber").or_default() +=
            subscriber.finish_and_compare(&mut self.sessions.redoubt)?;
        tally.schema_change_history.push("-- the subscription ends".into());
        Ok(())
    }

    fn random_step(
        &mut self,
        table: &str,
        kind: Option<&'static StepKind>,
    ) -> Result<Option<ExecutedStep>, String> {
        let table = Table::read(&mut self.sessions.postgres, table)?;
        for _ in 0..MAX_ATTEMPTS {
            let kind = kind.unwrap_or_else(|| *self.rng.pick(&self.step_kinds));
            let template = *self.rng.pick(kind.templates);
            if let Some(step) = self.try_on_postgres(&table, kind, template)? {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }

    /// Fills in the SQL template of a random table change, and runs it on PostgreSQL. Returns `None` if the change does
    /// not apply to the table, for example if PostgreSQL rejects the DDL or finds a key too large.
    fn try_on_postgres(
        &mut self,
        table: &Table,
        kind: &'static StepKind,
        template: &str,
    ) -> Result<Option<ExecutedStep>, String> {
        if kind.effect == StepEffect::MayNotReplicate && self.subscriber.is_some()
            || self.do_partitions_differ && template.contains("CREATE OR REPLACE TRIGGER")
        {
            return Ok(None);
        }
        let is_bound = kind.effect == StepEffect::Rows && table.has_row_security && self.rng.chance(75);
        let template = String::from(if is_bound { "SET LOCAL ROLE bound; " } else { "" })
            + &self
                .rng
                .expand_alternatives(template)
                .replace('#', &self.rng.next_below(1_000_000).to_string());
        let Some(sql) = table.fill_template(&template, &mut self.rng, &mut self.sessions.postgres)? else {
            return Ok(None);
        };
        self.step_count += 1;
        let response = run_statement(&mut self.sessions.postgres, &sql);
        if kind.effect != StepEffect::Rows {
            self.sessions.postgres.query(DISCARD_PLANS_SQL);
        }
        let fits = first_error(&response).is_none_or(|error| {
            kind.effect == StepEffect::Rows && !error.starts_with(PROGRAM_LIMIT_EXCEEDED)
        });
        Ok(fits.then_some(ExecutedStep { kind, sql, response }))
    }

    /// Runs a step on Redoubt after it has run on PostgreSQL, and compares the responses.
    fn run_on_redoubt(&mut self, step: ExecutedStep, tally: &mut ComparisonTally) -> Result<(), String> {
        let answer = run_statement(&mut self.sessions.redoubt, &step.sql);
        tally.schema_change_history.push(step.sql.clone());
        if !are_both_violation_errors(&step.response, &answer) {
            match compare_responses(&step.response, &answer, rows_and_tags) {
                Comparison::Same => *tally.aging_step_counts.entry(step.kind.name).or_default() += 1,
                Comparison::BothFailed => {}
                other => return Err(format!("{}: {other:?}", step.sql)),
            }
        }
        match &mut self.subscriber {
            Some(subscriber) if step.kind.effect == StepEffect::AddsOrDropsColumn => {
                subscriber.mirror_column_changes(&mut self.sessions)
            }
            _ => Ok(()),
        }
    }

    fn compare_rows(&mut self, table: &str) -> Result<(), String> {
        let query =
            format!("SELECT ageing.brief((whole.*)::text) FROM {table} whole; {DRAIN_TRIGGER_LOG_SQL}");
        match self.sessions.compare_query(&query, sorted_rows)? {
            Comparison::Same => Ok(()),
            other => Err(format!("{query}: {other:?}")),
        }
    }
}

/// Whether both responses are violations of a constraint, policy or limit. The errors may differ, because either of
/// several violating rows may be reached first.
pub(super) fn are_both_violation_errors(theirs: &[Message], ours: &[Message]) -> bool {
    let classes = ["22", "23", "44", "42501", PROGRAM_LIMIT_EXCEEDED];
    [theirs, ours].into_iter().all(|answer| {
        first_error(answer).is_some_and(|error| classes.iter().any(|class| error.starts_with(class)))
    })
}

/// Runs a statement. The data of a COPY follows the command, as in a psql script.
fn run_statement(client: &mut RawClient, sql: &str) -> Vec<Message> {
    let Some((command, data)) = sql.split_once("FROM STDIN;\n") else { return client.query(sql) };
    client.send(b'Q', format!("{command}FROM STDIN\0").as_bytes());
    client.send(b'd', data.as_bytes());
    client.send(b'c', b"");
    client.read_until_ready()
}

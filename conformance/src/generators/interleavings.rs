//! Randomly interleaves the statements of two transactions, at each isolation level.
//!
//! It compares the results, which statements block, and the final contents of the tables. When a statement blocks, the
//! test ends the other transaction. So there are no deadlocks, and nothing depends on which rows a plan locked before
//! it blocked.

mod statements;

use super::ageing::DRAIN_TRIGGER_LOG_SQL;
use super::ageing::steps::INTEGER_WIDENING_STEPS;
use super::session::Session;
use super::{Generator, PlannerSwitches, ReplicaChecker, Servers, TableAger};
use crate::rng::SeededRng;
use crate::side_by_side::{
    Comparison, ComparisonTally, SessionPair, compare_responses, first_error, rows_and_tags, sorted_rows,
};
use statements::CaseTables;

pub const GENERATOR: Generator =
    Generator { name: "interleavings", default_cases: 400, ages_tables: true, run };

const TABLES_SQL: &str = include_str!("interleavings/tables.sql");
const ISOLATION_LEVELS: &[&str] =
    &["READ COMMITTED", "READ COMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const PLANNER_METHOD_NAMES: &[&str] =
    &["seqscan", "indexscan", "bitmapscan", "nestloop", "hashjoin", "mergejoin", "hashagg"];

struct InterleavingRun {
    /// The observer sessions, one per server. They set up the tables, read them, and check which other session is
    /// blocked.
    observer: SessionPair,
    /// The two test sessions, each with a connection to PostgreSQL and one to Redoubt.
    sessions: [[Session; 2]; 2],
    replicas: ReplicaChecker,
    /// The steps of the current case.
    script: Vec<String>,
    /// The first comparison in the current case in which the servers' results were not the same.
    first_mismatch: Comparison,
}

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let observer = SessionPair::new(servers, TABLES_SQL)?;
    let sessions = [(); 2].map(|()| [servers.postgres_port, servers.redoubt_port].map(Session::open));
    let replicas = ReplicaChecker::new(servers, seed)?;
    let mut run = InterleavingRun {
        observer,
        sessions,
        replicas,
        script: Vec::new(),
        first_mismatch: Comparison::Same,
    };
    let (mut seeds, mut ageing) =
        (SeededRng::new(seed), TableAger::new(servers, seed, &[&INTEGER_WIDENING_STEPS])?);
    ageing.age_each_table(&["member", "rate"], tally)?;
    let mut switches = PlannerSwitches::new(servers, seed);
    // A recheck runs a subquery again but keeps a joined row, as in PostgreSQL, so this setting can change results.
    switches.names.retain(|name| name != "redoubt.enable_sublink_joins");
    for _ in 0..cases {
        let settings = switches.random_settings();
        for [_, ours] in &mut run.sessions {
            ours.send(&(switches.reset_sql() + &settings))?;
            ours.wait_for_response()?;
        }
        run.script.extend((!settings.is_empty()).then(|| format!("both: {settings}")));
        run.run_case(&mut SeededRng::new(seeds.next_below(usize::MAX) as u64), &mut ageing, tally)?;
        let script = std::mem::take(&mut run.script).join("\n");
        tally.record(&script, std::mem::replace(&mut run.first_mismatch, Comparison::Same));
    }
    ageing.unsubscribe(tally)
}

impl InterleavingRun {
    fn run_case(
        &mut self,
        rng: &mut SeededRng,
        ageing: &mut TableAger,
        tally: &mut ComparisonTally,
    ) -> Result<(), String> {
        let (subject, level) = (CaseTables::choose(rng), *rng.pick(ISOLATION_LEVELS));
        self.observer.execute(&format!("{}; {DRAIN_TRIGGER_LOG_SQL}", subject.reset_sql()))?;
        if rng.chance(25) {
            ageing.age_each_table(&subject.table_names(), tally)?;
        }
        let mut is_open = [false; 2];
        let mut who = 0;
        for _ in 0..rng.between(2, 6) {
            if !std::mem::replace(&mut is_open[who], true) {
                self.run_step(who, &random_begin_sql(rng, level, ageing.random_role()), "COMMIT")?;
            }
            let ends = rng.chance(12);
            let statement = if ends { "COMMIT".into() } else { subject.random_statement(rng) };
            is_open[who] = !ends;
            is_open[1 - who] &=
                !self.run_step(who, &statement, if rng.chance(85) { "COMMIT" } else { "ROLLBACK" })?;
            who ^= usize::from(rng.chance(75));
        }
        self.replicas.check_now(
            &subject.contents_query(),
            "beside interleaved transactions",
            &self.script,
            tally,
        )?;
        for who in [who, 1 - who] {
            self.run_step(who, "COMMIT", "COMMIT")?;
        }
        let contents = format!("{}; {DRAIN_TRIGGER_LOG_SQL}", subject.contents_query());
        let tables = self.observer.compare_query(&contents, sorted_rows)?;
        self.first_mismatch.keep_first_mismatch(&contents, tables);
        self.replicas.check_now(
            &subject.contents_query(),
            "after interleaved transactions",
            &self.script,
            tally,
        )
    }

    /// Runs a statement in session `who` on both servers, and returns whether it blocked. If it blocks, the other
    /// session runs the SQL in `release` to unblock it.
    fn run_step(&mut self, who: usize, statement: &str, release: &str) -> Result<bool, String> {
        let [theirs, ours] = &mut self.sessions[who];
        theirs.send(statement)?;
        ours.send(statement)?;
        let waits = [
            theirs.blocks_on_lock(&mut self.observer.postgres)?,
            ours.blocks_on_lock(&mut self.observer.redoubt)?,
        ];
        let has_waited = waits.contains(&true);
        self.script.push(format!("{who}: {statement};{}", if has_waited { " -- waits" } else { "" }));
        if has_waited {
            self.script.push(format!("{}: {release};", 1 - who));
            self.sessions[1 - who].iter_mut().try_for_each(|session| session.send(release))?;
            self.compare_responses(1 - who, release)?;
        }
        // Whether a statement fails before or after it waits depends on the order of its rows.
        if self.compare_responses(who, statement)? && waits[0] != waits[1] {
            let name = if waits[0] { "PostgreSQL" } else { "Redoubt" };
            self.first_mismatch
                .keep_first_mismatch(statement, Comparison::Different(format!("only {name} waits")));
        }
        Ok(has_waited)
    }

    /// Compares the responses to a statement, and returns whether it succeeded on both servers.
    fn compare_responses(&mut self, who: usize, statement: &str) -> Result<bool, String> {
        let [theirs, ours] = &mut self.sessions[who];
        let (theirs, ours) = (theirs.wait_for_response()?, ours.wait_for_response()?);
        let errors = [first_error(&theirs), first_error(&ours)];
        let states = errors.each_ref().map(|error| error.as_ref().and_then(|text| text.split(' ').next()));
        let outcome = match states {
            [Some(one), Some(other)] if one == other => Comparison::Same,
            // Which conflicts SERIALIZABLE detects depends on the pages that a plan reads.
            _ if errors.iter().flatten().any(|text| text.contains("read/write dependencies")) => {
                Comparison::BothFailed
            }
            _ => compare_responses(&theirs, &ours, rows_and_tags),
        };
        self.first_mismatch.keep_first_mismatch(statement, outcome);
        Ok(states == [None, None])
    }
}

fn random_begin_sql(rng: &mut SeededRng, level: &str, role: &str) -> String {
    let disabled = PLANNER_METHOD_NAMES.iter().filter(|_| rng.chance(20));
    let settings: String = disabled.map(|method| format!("; SET LOCAL enable_{method} = off")).collect();
    format!("BEGIN ISOLATION LEVEL {level}; SET LOCAL ROLE {role}{settings}")
}

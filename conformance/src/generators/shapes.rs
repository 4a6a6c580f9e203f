//! Tests the PostGIS functions and indexes with random shapes, against a separate PostgreSQL server that has PostGIS.
//!
//! Each case evaluates one list of expressions on two shapes. At the end, all valid shapes are searched with and
//! without indexes.

mod expressions;
mod random;

use super::{Generator, Servers, TableAger};
use crate::rng::SeededRng;
use crate::side_by_side::{Comparison, SessionPair, compare_responses, rows_as_text};
use crate::{ComparisonTally, TestServer, copy_with_postgis, scratch_dir, unused_port};
use expressions::{ExpressionGroups, Tolerance};
use random::{CoordinateSpace, random_dimension_suffix, random_shape};

pub const GENERATOR: Generator = Generator { name: "shapes", default_cases: 200, ages_tables: true, run };

/// A new shape is chosen as the argument of index searches once in this many cases.
const CASES_PER_SEARCH_GEOMETRY: usize = 10;
const CASES_PER_SCHEMA_CHANGE: usize = 5;

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let home = scratch_dir("postgis");
    let mut postgis =
        TestServer::postgres(&copy_with_postgis(&home)?, &[], home.join("server"), unused_port());
    postgis.start_fresh()?;
    let servers = &Servers { postgres_port: postgis.port, ..*servers };
    let mut sessions = SessionPair::new(servers, expressions::SET_UP_SQL)?;
    if let Some(refusal) =
        sessions.postgres.query(expressions::POSTGIS_HELPERS_SQL).iter().find(|message| message.kind == b'E')
    {
        return Err(format!("PostGIS: {}", refusal.error_text()));
    }
    let mut run = ShapeRun { sessions, rng: SeededRng::new(seed), tally };
    let mut ageing = TableAger::new(servers, seed, &[])?;
    for number in 0..cases {
        if number % CASES_PER_SCHEMA_CHANGE == 0 {
            ageing.randomly_alter_one_table(&["plane", "globe"], run.tally)?;
        }
        let space = CoordinateSpace::random(&mut run.rng);
        let (dims, depth) = (random_dimension_suffix(&mut run.rng), *run.rng.pick(&[0, 0, 2]));
        let [a, b] =
            [run.generate_valid_shape(space, dims, depth)?, run.generate_valid_shape(space, dims, depth)?];
        let lists = match space {
            CoordinateSpace::Globe { .. } => &[expressions::GEODETIC_EXPRESSIONS][..],
            _ if depth > 0 => &[expressions::STRUCTURE_EXPRESSIONS, expressions::COLLECTION_EXPRESSIONS],
            CoordinateSpace::Grid => &[expressions::STRUCTURE_EXPRESSIONS, expressions::PLANAR_EXPRESSIONS],
            CoordinateSpace::Plane { .. } => &[
                expressions::STRUCTURE_EXPRESSIONS,
                expressions::PLANAR_EXPRESSIONS,
                expressions::TIE_SENSITIVE_EXPRESSIONS,
            ],
        };
        lists.iter().for_each(|list| run.compare_expressions(list, &format!("(SELECT {a} a, {b} b) shapes")));
        let (table, role) = (space.table_name(), ageing.random_role());
        run.sessions
            .execute(&format!("SET LOCAL ROLE {role}; INSERT INTO {table} (a) VALUES ({a}), ({b})"))?;
    }
    for _ in 0..cases / CASES_PER_SEARCH_GEOMETRY {
        run.compare_index_searches()?;
    }
    ageing.unsubscribe(run.tally)?;
    drop(postgis);
    std::fs::remove_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
    Ok(())
}

struct ShapeRun<'a> {
    sessions: SessionPair,
    rng: SeededRng,
    tally: &'a mut ComparisonTally,
}

impl ShapeRun<'_> {
    /// Generates shapes until PostGIS reports one as valid. Each attempt also tests validation and repair.
    fn generate_valid_shape(
        &mut self,
        space: CoordinateSpace,
        dims: &str,
        depth: usize,
    ) -> Result<String, String> {
        loop {
            let shape = random_shape(&mut self.rng, space, dims, depth);
            if let CoordinateSpace::Globe { .. } = space {
                return Ok(shape);
            }
            let from = format!("(SELECT {shape} a) shapes");
            self.compare_expressions(expressions::VALIDITY_EXPRESSIONS, &from);
            if rows_as_text(
                &self
                    .sessions
                    .postgres
                    .query(&format!("SELECT {} FROM {from}", expressions::HAS_SLIVERS_SQL)),
            ) != ["t"]
            {
                self.compare_expressions(expressions::REPAIR_EXPRESSIONS, &from);
            }
            if rows_as_text(
                &self
                    .sessions
                    .postgres
                    .query(&format!("SELECT {} IS NULL FROM {from}", expressions::STRUCTURED_REPAIR_SQL)),
            ) == ["f"]
            {
                self.compare_expressions(
                    &[(Tolerance::ShapeDistance(1e-9), &[expressions::STRUCTURED_REPAIR_SQL])],
                    &from,
                );
            }
            match &*rows_as_text(&self.sessions.postgres.query(&format!("SELECT ST_IsValid({shape})")))
                .concat()
            {
                "t" => return Ok(shape),
                "f" => {}
                _ => return Err(format!("PostGIS does not say whether {shape} is valid")),
            }
        }
    }

    fn compare_expressions(&mut self, questions: ExpressionGroups, from: &str) {
        for (agreement, expressions) in questions {
            for query in expressions.iter().map(|expression| format!("SELECT {expression} FROM {from}")) {
                let (theirs, ours) =
                    (self.sessions.postgres.query(&query), self.sessions.redoubt.query(&query));
                let answers = match (
                    compare_responses(&theirs, &ours, rows_as_text),
                    &rows_as_text(&theirs)[..],
                    &rows_as_text(&ours)[..],
                ) {
                    (Comparison::Different(_), [theirs], [ours])
                        if self.values_agree(*agreement, theirs, ours) =>
                    {
                        Comparison::Same
                    }
                    (Comparison::Unsupported(what), ..) => Comparison::Different(what),
                    (answers, ..) => answers,
                };
                self.tally.record(&query, answers);
            }
        }
    }

    fn values_agree(&mut self, agreement: Tolerance, theirs: &str, ours: &str) -> bool {
        match (agreement, theirs.parse::<f64>(), ours.parse::<f64>()) {
            (Tolerance::Number(tolerance), Ok(theirs), Ok(ours)) => {
                (theirs - ours).abs() <= tolerance * theirs.abs().max(1.0)
            }
            (Tolerance::ShapeDistance(tolerance), ..) => {
                let same = format!("SELECT same_points(filled('{theirs}'), filled('{ours}'), {tolerance})");
                // A comparison that timed out would count as a difference.
                rows_as_text(
                    &self.sessions.postgres.query(&format!("SET LOCAL statement_timeout = 0; {same}")),
                ) == ["t"]
            }
            _ => false,
        }
    }

    /// Compares searches with and without an index, in Redoubt only. Redoubt must use the index when index scans are
    /// enabled.
    fn compare_index_searches(&mut self) -> Result<(), String> {
        let space = CoordinateSpace::random(&mut self.rng);
        let (dims, depth) = (random_dimension_suffix(&mut self.rng), self.rng.next_below(3));
        let (probe, table) = (self.generate_valid_shape(space, dims, depth)?, space.table_name());
        let conditions = if let CoordinateSpace::Globe { .. } = space {
            expressions::GEODETIC_SEARCHES
        } else {
            expressions::PLANAR_SEARCHES
        };
        let filters = conditions
            .iter()
            .map(|condition| format!("SELECT id FROM {table} WHERE {condition} ORDER BY id"));
        for query in filters.chain([format!("SELECT a <-> $b FROM {table} ORDER BY 1 LIMIT 7")]) {
            let query = query.replace("$b", &probe);
            let mut ask = |by_index: bool, prefix: &str| {
                self.sessions.redoubt.query(&format!(
                    "SET enable_seqscan = {}; SET enable_indexscan = {by_index}; SET enable_bitmapscan = {by_index}; {prefix} {query}",
                    !by_index
                ))
            };
            let plan = rows_as_text(&ask(true, "EXPLAIN")).concat();
            let answers = match plan.contains("Index") {
                true => compare_responses(&ask(false, ""), &ask(true, ""), rows_as_text),
                false => Comparison::Different(format!("no index in the plan: {plan}")),
            };
            self.tally.record(&format!("{query} -- by table scan, then by index"), answers);
        }
        Ok(())
    }
}

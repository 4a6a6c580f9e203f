//! Tests the PostGIS functions and indexes with random shapes, against a separate PostgreSQL server that has PostGIS.
//!
//! Each case evaluates one list of expressions on two shapes. At the end, all valid shapes are searched with and
//! without indexes.

mod expressions;
mod random;

use super::{Ageing, Generator, Servers};
use crate::rng::SeededRng;
use crate::side_by_side::{Comparison, SideBySide, compare, rows};
use crate::{Tally, Target, copy_with_postgis, scratch_dir, unused_port};
use expressions::{ExpressionGroups, Tolerance};
use random::{Space, dimensions, shape};

pub const GENERATOR: Generator = Generator { name: "shapes", cases: 200, run };

/// The interval, in cases, at which a shape is chosen as the argument of an index search.
const CASES_PER_PROBE: usize = 10;
const CASES_PER_AGEING: usize = 5;

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut Tally) -> Result<(), String> {
    let home = scratch_dir("postgis");
    let mut postgis = Target::postgres(&copy_with_postgis(&home)?, &[], home.join("server"), unused_port());
    postgis.start_fresh()?;
    let servers = &Servers { postgres_port: postgis.port, ..*servers };
    let mut both = SideBySide::new(servers, expressions::SET_UP)?;
    if let Some(refusal) =
        both.postgres.query(expressions::SET_UP_POSTGIS).iter().find(|message| message.kind == b'E')
    {
        return Err(format!("PostGIS: {}", refusal.error()));
    }
    let mut run = Run { both, dice: SeededRng::new(seed), tally };
    let mut ageing = Ageing::new(servers, seed, &[])?;
    for number in 0..cases {
        if number % CASES_PER_AGEING == 0 {
            ageing.age_one_of(&["plane", "globe"], run.tally)?;
        }
        let space = Space::random(&mut run.dice);
        let (dims, depth) = (dimensions(&mut run.dice), *run.dice.pick(&[0, 0, 2]));
        let [a, b] = [run.valid_shape(space, dims, depth)?, run.valid_shape(space, dims, depth)?];
        let lists = match space {
            Space::Globe { .. } => &[expressions::GEODETIC][..],
            _ if depth > 0 => &[expressions::STRUCTURE, expressions::COLLECTIONS],
            Space::Grid => &[expressions::STRUCTURE, expressions::PLANAR],
            Space::Plane { .. } => &[expressions::STRUCTURE, expressions::PLANAR, expressions::WITHOUT_TIES],
        };
        lists.iter().for_each(|list| run.compare_expressions(list, &format!("(SELECT {a} a, {b} b) shapes")));
        let (table, role) = (space.table(), ageing.role());
        run.both.execute(&format!("SET LOCAL ROLE {role}; INSERT INTO {table} (a) VALUES ({a}), ({b})"))?;
    }
    for _ in 0..cases / CASES_PER_PROBE {
        run.search()?;
    }
    ageing.unsubscribe(run.tally)?;
    drop(postgis);
    std::fs::remove_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
    Ok(())
}

struct Run<'a> {
    both: SideBySide,
    dice: SeededRng,
    tally: &'a mut Tally,
}

impl Run<'_> {
    /// Generates shapes until PostGIS reports one as valid. Each attempt also tests validation and repair.
    fn valid_shape(&mut self, space: Space, dims: &str, depth: usize) -> Result<String, String> {
        loop {
            let shape = shape(&mut self.dice, space, dims, depth);
            if let Space::Globe { .. } = space {
                return Ok(shape);
            }
            let from = format!("(SELECT {shape} a) shapes");
            self.compare_expressions(expressions::VALIDITY, &from);
            if rows(&self.both.postgres.query(&format!("SELECT {} FROM {from}", expressions::HAS_SLIVERS)))
                != ["t"]
            {
                self.compare_expressions(expressions::REPAIR, &from);
            }
            if rows(
                &self
                    .both
                    .postgres
                    .query(&format!("SELECT {} IS NULL FROM {from}", expressions::STRUCTURED_REPAIR)),
            ) == ["f"]
            {
                self.compare_expressions(
                    &[(Tolerance::PointSet(1e-9), &[expressions::STRUCTURED_REPAIR])],
                    &from,
                );
            }
            match &*rows(&self.both.postgres.query(&format!("SELECT ST_IsValid({shape})"))).concat() {
                "t" => return Ok(shape),
                "f" => {}
                _ => return Err(format!("PostGIS does not say whether {shape} is valid")),
            }
        }
    }

    fn compare_expressions(&mut self, questions: ExpressionGroups, from: &str) {
        for (agreement, expressions) in questions {
            for query in expressions.iter().map(|expression| format!("SELECT {expression} FROM {from}")) {
                let (theirs, ours) = (self.both.postgres.query(&query), self.both.redoubt.query(&query));
                let answers = match (compare(&theirs, &ours, rows), &rows(&theirs)[..], &rows(&ours)[..]) {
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
            (Tolerance::PointSet(tolerance), ..) => {
                let same = format!("SELECT same_points(filled('{theirs}'), filled('{ours}'), {tolerance})");
                // A comparison that timed out would count as a difference.
                rows(&self.both.postgres.query(&format!("SET LOCAL statement_timeout = 0; {same}"))) == ["t"]
            }
            _ => false,
        }
    }

    /// Compares searches with and without an index, in Redoubt only. Redoubt must use the index when index scans are
    /// enabled.
    fn search(&mut self) -> Result<(), String> {
        let space = Space::random(&mut self.dice);
        let (dims, depth) = (dimensions(&mut self.dice), self.dice.below(3));
        let (probe, table) = (self.valid_shape(space, dims, depth)?, space.table());
        let conditions = if let Space::Globe { .. } = space {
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
                self.both.redoubt.query(&format!(
                    "SET enable_seqscan = {}; SET enable_indexscan = {by_index}; SET enable_bitmapscan = {by_index}; {prefix} {query}",
                    !by_index
                ))
            };
            let plan = rows(&ask(true, "EXPLAIN")).concat();
            let answers = match plan.contains("Index") {
                true => compare(&ask(false, ""), &ask(true, ""), rows),
                false => Comparison::Different(format!("no index in the plan: {plan}")),
            };
            self.tally.record(&format!("{query} -- by table scan, then by index"), answers);
        }
        Ok(())
    }
}

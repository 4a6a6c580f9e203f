//! Runs the same query in different forms. PostgreSQL runs the plain query for three sets of values, and Redoubt must
//! return the same rows for every form.

use super::{Generator, HintGenerator, PlannerSwitches, ReplicaChecker, Servers, TableAger, ViewChecker};
use crate::random_queries::{CREATE_TABLES_SQL, NESTED_QUERY_TABLES, NULL_TEST_MARKER, RandomQueries};
use crate::raw_client::{Message, RawClient};
use crate::rng::SeededRng;
use crate::side_by_side::{Comparison, ComparisonTally, SessionPair, compare_responses, sorted_rows};

pub const GENERATOR: Generator = Generator { name: "rephrased", default_cases: 200, ages_tables: true, run };

const CASES_PER_SCHEMA_CHANGE: usize = 5;
const HINTED_FORM_COUNT: usize = 4;

/// The planner methods that can be switched off with an `enable_*` setting.
const PLANNER_METHOD_NAMES: &[&str] = &[
    "bitmapscan",
    "hashagg",
    "hashjoin",
    "incremental_sort",
    "indexonlyscan",
    "indexscan",
    "material",
    "memoize",
    "mergejoin",
    "nestloop",
    "partition_pruning",
    "seqscan",
    "sort",
    "tidscan",
];

/// DDL statements that must not change the meaning of an existing view.
const UNRELATED_DDL: &[&str] = &[
    "ALTER TABLE s2 RENAME b TO renamed; ALTER TABLE s2 RENAME renamed TO b",
    "ALTER TABLE s1 RENAME a TO renamed",
    "ALTER TABLE s3 RENAME TO renamed; CREATE TABLE s3 (a int, b int)",
    "ALTER TABLE elder ADD x int; ALTER TABLE parts ADD y int",
    "CREATE TEMP TABLE s1 (a int, b int)",
    "CREATE TABLE c (a int, b int); CREATE TABLE w (a int, b int)",
    "CREATE INDEX ON s2 (b) WHERE a IS NOT NULL; CREATE INDEX ON parts (b)",
    "CREATE FUNCTION cardinality(int[]) RETURNS int LANGUAGE sql AS 'SELECT 9'",
    "CREATE FUNCTION array_remove(int[], int) RETURNS int[] LANGUAGE sql AS 'SELECT ARRAY[1]'",
    "CREATE OPERATOR + (FUNCTION = int4mi, LEFTARG = int, RIGHTARG = int); SET LOCAL search_path = public, pg_catalog",
];

/// The values for `$1`, `$2` and `$3`.
type ParamValues = [&'static str; 3];

/// One way of running the query under test, such as with different settings or through a view. It runs in a transaction
/// that is rolled back.
struct QueryForm {
    setup_sql: String,
    /// One statement for each set of parameter values. Some ways of running the query cover only the first few sets.
    statements: Vec<String>,
}

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let mut both = SessionPair::new(servers, CREATE_TABLES_SQL)?;
    let (mut queries, mut dice) = (RandomQueries::new(seed), SeededRng::new(seed));
    let mut switches = PlannerSwitches::new(servers, seed);
    let mut hints = HintGenerator::new(&mut both.redoubt, seed);
    let mut ageing = TableAger::new(servers, seed, &[])?;
    let mut replicas = ReplicaChecker::new(servers, seed)?;
    let mut definitions = ViewChecker::new(servers);
    ageing.age_each_table(NESTED_QUERY_TABLES, tally)?;
    for number in 0..cases {
        if number % CASES_PER_SCHEMA_CHANGE == 0 {
            replicas.run_round(NESTED_QUERY_TABLES, tally)?;
            ageing.randomly_alter_one_table(NESTED_QUERY_TABLES, tally)?;
        }
        let role = format!("SET ROLE {}", ageing.random_role());
        both.execute(&role)?;
        let (query, values) =
            (queries.parameterized_query(), [(); 3].map(|()| random_param_values(&mut dice)));
        let prepared = format!("PREPARE p(int, int, int[]) AS {query}; EXECUTE p({})", values[0].join(", "));
        replicas.record_query(&format!("{role}; {prepared}"), sorted_rows);
        let mut phrasings = query_forms(&query, &values, &mut switches, &mut dice);
        phrasings.extend((0..HINTED_FORM_COUNT).map(|_| QueryForm {
            setup_sql: String::new(),
            statements: vec![hints.add_hints(&substitute_params(&query, &values[0]), NESTED_QUERY_TABLES)],
        }));
        // PostgreSQL 15 wrongly assumes that `(x = ANY ('{}')) IS FALSE` rejects NULLs. It does not look into a
        // COALESCE.
        let opaque = query.replace(NULL_TEST_MARKER, "coalesce");
        let expected =
            values.iter().map(|values| run_query(&mut both.postgres, &substitute_params(&opaque, values)));
        let expected = expected.collect::<Result<Vec<_>, _>>()?;
        let (mut case, mut answers) = (String::new(), Comparison::Same);
        for phrasing in phrasings {
            answers = phrasing.check(&mut both.redoubt, &expected)?;
            if answers != Comparison::Same {
                case = format!(
                    "{role}; BEGIN; {}; {}; ROLLBACK",
                    phrasing.setup_sql,
                    phrasing.statements.join("; ")
                );
                break;
            }
        }
        if answers == Comparison::Same {
            case = format!("{role}; {}", substitute_params(&query, &values[0]));
            answers = definitions.check(&case, &expected[0], sorted_rows)?;
        }
        run_query(&mut both.redoubt, "DEALLOCATE ALL")?;
        tally.record(&case, answers);
    }
    replicas.run_round(NESTED_QUERY_TABLES, tally)?;
    ageing.unsubscribe(tally)
}

fn random_param_values(rng: &mut SeededRng) -> ParamValues {
    let [a, b] = [(); 2].map(|()| *rng.pick(&["0", "1", "1", "2", "2", "3", "NULL::int"]));
    [a, b, *rng.pick(&["'{}'::int[]", "'{}'::int[]", "'{1,2}'::int[]", "'{0,NULL}'::int[]", "NULL::int[]"])]
}

fn substitute_params(query: &str, [a, b, array]: &ParamValues) -> String {
    query.replace("$1", a).replace("$2", b).replace("$3", array)
}

fn query_forms(
    query: &str,
    values: &[ParamValues],
    switches: &mut PlannerSwitches,
    rng: &mut SeededRng,
) -> Vec<QueryForm> {
    let plain = Vec::from_iter(values.iter().map(|values| substitute_params(query, values)));
    let once =
        |set_up: String, statement: &str| QueryForm { setup_sql: set_up, statements: vec![statement.into()] };
    let called = |set_up: String, call: &str| QueryForm {
        setup_sql: set_up,
        statements: values.iter().map(|values| format!("{call}({})", values.join(", "))).collect(),
    };
    let view = format!("CREATE VIEW v (x, y) AS {}", plain[0]);
    let function = "CREATE FUNCTION f(int, int, int[]) RETURNS TABLE (one int, two int) STABLE";
    let variables = substitute_params(query, &["v1", "v2", "v3"]);
    let block =
        format!("DECLARE v1 int = $1; v2 int = $2; v3 int[] = $3; BEGIN RETURN QUERY {variables}; END");
    let mode = rng.pick(&["auto", "force_generic_plan", "force_generic_plan"]);
    let mut all = vec![
        QueryForm { setup_sql: String::new(), statements: plain.clone() },
        called(
            format!("SET LOCAL plan_cache_mode = {mode}; PREPARE p(int, int, int[]) AS {query}"),
            "EXECUTE p",
        ),
        called(format!("{function} LANGUAGE plpgsql AS $${block}$$"), "SELECT * FROM f"),
        called(format!("{function} LANGUAGE sql AS $$ {query} $$"), "SELECT * FROM f"),
        once(format!("DECLARE k SCROLL CURSOR FOR {}; MOVE ALL k", plain[0]), "FETCH BACKWARD ALL k"),
        once("SET LOCAL constraint_exclusion = on".into(), &plain[0]),
        once("SET LOCAL redoubt.datafusion_above_cost = 0".into(), &plain[0]),
    ];
    all.extend(
        PLANNER_METHOD_NAMES.iter().map(|method| once(format!("SET LOCAL enable_{method} = off"), &plain[0])),
    );
    all.extend(switches.names.iter().map(|name| once(format!("SET LOCAL {name} = off"), &plain[0])));
    all.push(once(switches.random_settings(), &plain[0]));
    all.push(once(view.clone(), "TABLE v"));
    all.push(once(format!("{view}; {}", rng.pick(UNRELATED_DDL)), "TABLE v"));
    all
}

impl QueryForm {
    /// Runs this form's statements, and compares their responses with `expected`. Returns the first comparison that is
    /// not `Same`, or else `Same`.
    fn check(&self, client: &mut RawClient, expected: &[Vec<Message>]) -> Result<Comparison, String> {
        let set_up = run_query(client, &format!("BEGIN; {}", self.setup_sql))?;
        let has_failed = set_up.iter().any(|message| message.kind == b'E');
        let mut answers = Comparison::Same;
        for (statement, expected) in self.statements.iter().zip(expected) {
            let found = if has_failed { set_up.clone() } else { run_query(client, statement)? };
            answers = compare_responses(expected, &found, sorted_rows);
            if answers != Comparison::Same {
                break;
            }
        }
        run_query(client, "ROLLBACK")?;
        Ok(answers)
    }
}

fn run_query(client: &mut RawClient, text: &str) -> Result<Vec<Message>, String> {
    let messages = client.query(text);
    match messages.last() {
        Some(last) if last.kind == b'Z' => Ok(messages),
        _ => Err(format!("a server closed the connection on: {text}")),
    }
}

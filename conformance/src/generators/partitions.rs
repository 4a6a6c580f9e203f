//! Generates joins, groupings and changes over partitioned tables with random bounds. Redoubt usually runs them
//! partitionwise; PostgreSQL never does.

use super::ageing::steps::INTEGER_WIDENING_STEPS;
use super::hints::HintGenerator;
use super::switches::PlannerSwitches;
use super::{Generator, ReplicaChecker, Servers, TableAger, ViewChecker};
use crate::ComparisonTally;
use crate::raw_client::RawClient;
use crate::rng::SeededRng;
use crate::side_by_side::{Comparison, SessionPair, compare_responses, rows_as_text};

pub(super) const GENERATOR: Generator =
    Generator { name: "partitions", default_cases: 600, ages_tables: true, run };

const QUERIES_PER_SCHEMA: usize = 40;
const QUERIES_PER_SCHEMA_CHANGE: usize = 10;
const TABLE_NAMES: [&str; 3] = ["p", "q", "r"];
/// The exclusive upper bound of key values.
const KEY_VALUE_LIMIT: usize = 12;
const WEIGHTED_SETTINGS: [(&str, usize); 8] = [
    ("enable_partitionwise_join = on", 90),
    ("enable_partitionwise_aggregate = on", 80),
    ("enable_hashjoin = off", 30),
    ("enable_mergejoin = off", 30),
    ("enable_hashagg = off", 30),
    ("enable_seqscan = off", 20),
    ("random_page_cost = 0", 30),
    ("redoubt.datafusion_above_cost = 0", 15),
];

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let (mut both, dice) = (SessionPair::new(servers, "SELECT")?, &mut SeededRng::new(seed));
    let [mut theirs, mut ours] = [servers.postgres_port, servers.redoubt_port].map(RawClient::open_session);
    let mut ageing = TableAger::new(servers, seed, &[&INTEGER_WIDENING_STEPS])?;
    let (mut schema, mut key) = (String::new(), "");
    let mut replicas = ReplicaChecker::new(servers, seed)?;
    let mut switches = PlannerSwitches::new(servers, seed);
    let mut hints = HintGenerator::new(&mut ours, seed);
    let mut definitions = ViewChecker::new(servers);
    for number in 0..cases {
        if number % QUERIES_PER_SCHEMA_CHANGE == 0 {
            replicas.run_round(&TABLE_NAMES, tally)?;
        }
        if number % QUERIES_PER_SCHEMA == 0 {
            if number > 0 {
                super::dumps::check_dump(servers, &schema, tally)?;
            }
            let strategy = *dice.pick(&["RANGE", "RANGE", "LIST", "HASH"]);
            key = *dice.pick(&["@a", "@a", "@a", "abs(@a)", "coalesce(@a, 0)"]);
            let is_pair = strategy != "LIST" && dice.chance(25);
            let key_type = *dice.pick(&["int", "int", "numeric"]);
            schema = TABLE_NAMES
                .map(|name| recreate_table_sql(dice, name, strategy, key, key_type, is_pair))
                .concat();
            ageing.unsubscribe(tally)?;
            tally.schema_change_history.clear();
            both.execute(&schema)?;
            ageing.age_each_table(&TABLE_NAMES, tally)?;
        } else if number % QUERIES_PER_SCHEMA_CHANGE == 0 {
            ageing.randomly_alter_one_table(&TABLE_NAMES, tally)?;
        }
        let drawn = WEIGHTED_SETTINGS.iter().filter(|(_, percent)| dice.chance(*percent));
        let settings = String::from_iter(drawn.map(|(setting, _)| format!("SET LOCAL {setting}; ")))
            + &switches.random_settings().replace("SET ", "SET LOCAL ");
        let query = format!("SET LOCAL ROLE {}; {}", ageing.random_role(), random_statement(dice, key));
        let expected = theirs.query(&query);
        let hinted = hints.maybe_add_hints(&format!("{settings}{query}"), &TABLE_NAMES);
        let mut answers = compare_responses(&expected, &ours.query(&hinted), rows_as_text);
        if answers == Comparison::Same {
            answers = definitions.check(&query, &expected, rows_as_text)?;
        }
        tally.record(&format!("{schema}\n{hinted}"), answers);
        replicas.record_query(&(settings + &query), rows_as_text);
    }
    replicas.run_round(&TABLE_NAMES, tally)?;
    ageing.unsubscribe(tally)
}

/// Returns the statements that recreate a partitioned table, and insert those rows for which the table has a partition.
fn recreate_table_sql(
    rng: &mut SeededRng,
    name: &str,
    strategy: &str,
    key: &str,
    key_type: &str,
    is_pair: bool,
) -> String {
    let key = key.replace('@', "") + if is_pair { ", b" } else { "" };
    let mut text = format!(
        "DROP TABLE IF EXISTS {name}; CREATE TABLE {name} (a {key_type}, b int, c int) PARTITION BY {strategy} ({key}); "
    );
    for (at, bound) in random_bounds(rng, strategy, is_pair).iter().enumerate() {
        let own = format!("{name}{at}");
        text += &match rng.next_below(8) {
            0 => continue,
            1 => format!(
                "CREATE TABLE {own} (c int, b int, a {key_type}); ALTER TABLE {name} ATTACH PARTITION {own} {bound}; "
            ),
            2 => format!(
                "CREATE TABLE {own} PARTITION OF {name} {bound} PARTITION BY LIST (b); \
                 CREATE TABLE {own}x PARTITION OF {own} FOR VALUES IN (1); CREATE TABLE {own}y PARTITION OF {own} DEFAULT; "
            ),
            _ => format!("CREATE TABLE {own} PARTITION OF {name} {bound}; "),
        };
    }
    let (salt, indexed) = (rng.next_below(1000), rng.pick(&["a", "a, b", "c"]));
    text + &format!(
        "DO $$BEGIN FOR i IN 1..30 LOOP BEGIN \
         INSERT INTO {name} VALUES (round(nullif(abs(hashint4(i + {salt})) % ({KEY_VALUE_LIMIT} + 1), {KEY_VALUE_LIMIT}), i % 3), nullif(i % 4, 3), i); \
         EXCEPTION WHEN check_violation THEN END; END LOOP; END$$; CREATE INDEX ON {name} ({indexed}); ANALYZE {name}; "
    )
}

fn random_bounds(rng: &mut SeededRng, strategy: &str, is_pair: bool) -> Vec<String> {
    let step = *rng.pick(&[2, 4, 4, 4, 3, 6]);
    if strategy == "HASH" {
        return (0..step).map(|at| format!("FOR VALUES WITH (MODULUS {step}, REMAINDER {at})")).collect();
    }
    let second = if is_pair { *rng.pick(&[", 1", ", 1", ", MINVALUE", ", MAXVALUE"]) } else { "" };
    let with_null = rng.next_below(KEY_VALUE_LIMIT / 2) * step;
    let bounded = (0..KEY_VALUE_LIMIT).step_by(step).map(|from| {
        if strategy == "RANGE" {
            return format!("FOR VALUES FROM ({from}{second}) TO ({}{second})", from + step);
        }
        let values = Vec::from_iter((from..from + step).map(|value| value.to_string())).join(", ");
        format!("FOR VALUES IN ({values}{})", if from == with_null { ", NULL" } else { "" })
    });
    bounded.chain(rng.chance(50).then(|| "DEFAULT".into())).collect()
}

/// Returns a random statement whose ORDER BY fully determines the order of its rows.
fn random_statement(rng: &mut SeededRng, key: &str) -> String {
    let (mut from, mut names) = (format!("{} x", random_from_item(rng)), vec!["x"]);
    for name in &["y", "z"][..*rng.pick(&[0, 1, 1, 1, 2, 2])] {
        let (join, near) =
            (*rng.pick(&["INNER", "INNER", "LEFT", "LEFT", "RIGHT", "FULL"]), *rng.pick(&names));
        from = format!(
            "{from} {join} JOIN {} {name} ON {}",
            random_from_item(rng),
            random_join_condition(rng, key, near, name)
        );
        names.push(name);
    }
    let [one, other, third] = [(); 3].map(|()| *rng.pick(&names));
    let (table, to_table) = (*rng.pick(&TABLE_NAMES), random_join_condition(rng, key, third, "t"));
    let condition = match rng.next_below(8) {
        0 => format!("EXISTS (SELECT FROM {table} t WHERE {to_table})"),
        1 => format!("NOT EXISTS (SELECT FROM {table} t WHERE {to_table})"),
        2..5 => random_filter(rng, third),
        _ => "true".into(),
    };
    let (from, key) = (format!("{from} WHERE {condition}"), key.replace('@', &format!("{one}.")));
    match rng.next_below(10) {
        0 | 1 => format!("SELECT {key}, count(*), sum({other}.c) FROM {from} GROUP BY 1 ORDER BY 1"),
        2 => format!(
            "SELECT {key}, {one}.b, count(DISTINCT {other}.c) FROM {from} GROUP BY 2, 1 HAVING min({other}.c) > (SELECT 3) ORDER BY 1 DESC, 2"
        ),
        3 => format!("SELECT DISTINCT {key}, {other}.b FROM {from} GROUP BY 1, 2, {other}.c ORDER BY 1, 2"),
        4 => format!("SELECT {key} FROM {from} ORDER BY 1 LIMIT 9"),
        5 => format!(
            "SELECT ARRAY(SELECT count(*) FROM {from} AND {other}.b <> i GROUP BY {key} ORDER BY 1) FROM generate_series(0, 2) i"
        ),
        6 => format!(
            "WITH u AS (UPDATE {table} t SET c = t.c FROM {from} AND {to_table} RETURNING t.c) TABLE u ORDER BY 1"
        ),
        _ => format!("SELECT {key}, ({}, 0)::text COLLATE \"C\" FROM {from} ORDER BY 1, 2", names.join(", ")),
    }
}

fn random_from_item(rng: &mut SeededRng) -> String {
    let table = *rng.pick(&TABLE_NAMES);
    match rng.next_below(16) {
        0..4 => format!("(SELECT a, b, coalesce(c, 0) c FROM {table} WHERE {})", random_filter(rng, table)),
        4 => format!("(SELECT * FROM (VALUES ({}, 1, 5)) v(a, b, c))", rng.next_below(KEY_VALUE_LIMIT)),
        5 | 6 => format!(
            "(SELECT a, b, c FROM {table} WHERE {} UNION ALL SELECT a, b, 1 FROM p)",
            random_filter(rng, table)
        ),
        7 => format!("(SELECT a, b, c FROM {table} WHERE {} OFFSET 0)", random_filter(rng, table)),
        _ => table.into(),
    }
}

fn random_join_condition(rng: &mut SeededRng, key: &str, one: &str, other: &str) -> String {
    let keys = [one, other].map(|name| key.replace('@', &format!("{name}."))).join(" = ");
    match rng.next_below(10) {
        0 => format!("{one}.a = {other}.b"),
        1..5 => format!("{keys} AND {one}.b = {other}.b"),
        5 => format!("{keys} AND {}", random_filter(rng, other)),
        6 => format!("{keys} AND {one}.c > (SELECT {other}.c)"),
        _ => keys,
    }
}

fn random_filter(rng: &mut SeededRng, name: &str) -> String {
    let forms = [
        "@a < #",
        "@a > #",
        "@a IN (1, #, 10)",
        "(@a IS NULL OR @a > #)",
        "@a > (SELECT #)",
        "@c > #",
        "@b = 1",
        "(SELECT #) > 3",
        "@a = # AND @b < 1",
        "@a = (SELECT #) AND @b >= (SELECT 1)",
        "@a IN (#, 4) AND (@b IN (0, 1) OR @b IS NULL)",
        "@a <= # AND @b <= 1",
        "(@a, @b) IS NOT NULL",
        "(@a > #) = false",
        "# > 5",
    ];
    rng.pick(&forms)
        .replace('@', &format!("{name}."))
        .replace('#', &rng.next_below(KEY_VALUE_LIMIT).to_string())
}

//! Imports a random schema during random writes and DDL. Afterwards the dumps must be equal, or the cutover must have
//! reported the difference.

use super::*;
use redoubt_conformance::SeededRng;
use redoubt_conformance::generators::DdlGenerator;
use std::collections::{BTreeMap, BTreeSet};

/// The number of random DDL steps that run before the import starts.
const STEPS_BEFORE_IMPORT: usize = 16;
const SET_SEARCH_PATH_SQL: &str = "SET search_path = app, lib, public";
/// Lists each table with its first integer column.
const LIST_TABLES_QUERY: &str = "SELECT DISTINCT ON (relname) relname, attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
    WHERE relnamespace = 'app'::regnamespace AND relkind = 'r' AND atttypid IN (20, 23) ORDER BY relname, attnum";
const REPLICA_IDENTITY_TEMPLATES: &[&str] = &[
    "ALTER TABLE $t ADD id serial PRIMARY KEY",
    "ALTER TABLE $t ADD id serial UNIQUE",
    "ALTER TABLE $t REPLICA IDENTITY FULL",
    "ALTER TABLE $t SET UNLOGGED",
];
const WRITE_TEMPLATES: &[&str] = &[
    "INSERT INTO $t ($c) VALUES ($n)",
    "INSERT INTO $t ($c) VALUES ($n + 1), (NULL)",
    "UPDATE $t SET $c = $c + 1 WHERE $c < $n",
    "DELETE FROM $t WHERE $c > $n",
    "TRUNCATE $t; INSERT INTO $t ($c) VALUES ($n)",
];

/// Checks that a random database is imported exactly, or that the difference is reported. Set `SEEDS=3..9`, for
/// example, to run other seeds.
#[test]
fn a_random_database_is_imported_exactly_or_the_difference_is_reported() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "0..3".into());
    let (first, end) = seeds.split_once("..").expect("a range");
    (first.parse().expect("a seed")..end.parse().expect("a seed")).for_each(check_random_import);
}

fn check_random_import(seed: u64) {
    println!("seed {seed}");
    let (servers, mut old, mut new) = Servers::start();
    let (mut history, dice) = (DdlGenerator::new(seed), &mut SeededRng::new(seed));
    old.run("CREATE EXTENSION citext; ALTER DATABASE postgres SET search_path = app, lib, public");
    old.run(&history.begin_case());
    for step in 1..=STEPS_BEFORE_IMPORT {
        history.run_step(step, |sql| Ok(old.try_run(sql).is_ok())).expect("no error");
        run_on_random_table(
            &mut old,
            dice,
            if step % 2 == 0 { REPLICA_IDENTITY_TEMPLATES } else { WRITE_TEMPLATES },
        );
    }
    std::thread::scope(|scope| {
        let import = scope.spawn(|| retry_with_advice(&servers, &[]));
        while !import.is_finished() {
            run_on_random_table(&mut old, dice, WRITE_TEMPLATES);
            old.run("SELECT pg_sleep(0.05)");
        }
    });
    new.run(SET_SEARCH_PATH_SQL);
    for step in STEPS_BEFORE_IMPORT + 1..=DdlGenerator::STEPS_PER_CASE {
        let mut done = None;
        let is_change = history.run_step(step, |sql| {
            done = old.try_run(sql).ok().map(|_| sql.to_owned());
            Ok(done.is_some())
        });
        // The simulated operator repeats changes on the target, but sometimes omits changes of functions.
        if let Some(sql) = done.filter(|_| is_change == Ok(true))
            && !(sql.contains("DEFAULT") && sql.contains("FUNCTION") && dice.chance(50))
        {
            println!("{sql}: {:?}", new.try_run(&sql));
        }
        (0..3).for_each(|_| run_on_random_table(&mut old, dice, WRITE_TEMPLATES));
    }
    let report = retry_with_advice(&servers, &["--cutover", "--recopy"]);
    println!("{report}");
    let [old, new] = [&servers.source_uri, &servers.target_uri].map(|uri| dumped_objects(uri));
    let named = |starts: &[&str]| -> BTreeSet<&str> {
        report.lines().filter_map(|line| starts.iter().find_map(|start| line.strip_prefix(start))).collect()
    };
    let (left_out, differing) =
        (named(&["Left out: "]), named(&["Differs: ", "Not moved: ", "Only on the target: "]));
    assert!(left_out.len() < old.len() / 3, "most objects are imported");
    for name in old.keys().chain(new.keys()) {
        if !left_out.contains(&*name.replace(" DATA ", " ").replace("SEQUENCE SET", "SEQUENCE")) {
            let (old, new) = (old.get(name), new.get(name));
            assert_eq!(old != new, differing.contains(name.as_str()), "{name}: {old:?} and {new:?}");
        }
    }
}

/// Runs a random template on a random table. The schema's constraints may reject it, but the import's publications must
/// not.
fn run_on_random_table(server: &mut Client, rng: &mut SeededRng, templates: &[&str]) {
    let tables = server.run(LIST_TABLES_QUERY);
    let (table, column) = rng.pick(&Vec::from_iter(tables.lines())).split_once('|').expect("two columns");
    let sql = rng
        .pick(templates)
        .replace("$t", table)
        .replace("$c", column)
        .replace("$n", &rng.next_below(50).to_string());
    assert!(!server.try_run(&sql).is_err_and(|error| error.starts_with("55000")), "{sql}");
}

/// Runs the command repeatedly, following the advice in its errors, until it succeeds.
fn retry_with_advice(servers: &Servers, arguments: &[&str]) -> String {
    let mut choices = BTreeSet::new();
    loop {
        let output = servers.command(arguments).args(&choices).output().expect("it starts");
        if output.status.success() {
            return String::from_utf8_lossy(&output.stdout).into();
        }
        let (log, before) = (String::from_utf8_lossy(&output.stderr), choices.len());
        let error = log.split_once("redoubt: ").expect("an error").1;
        println!("{error}");
        let listed = error.lines().filter_map(|line| line.strip_prefix("  "));
        if error.contains("name each with --assume") {
            choices.extend(listed.map(|name| format!("--assume={name}")));
        } else if error.contains("computes or prints") {
            // A generated column whose function was replaced has values that no server would compute again.
            let tables = listed.filter_map(|line| line.split_once(' '));
            choices.extend(tables.map(|(name, _)| format!("--exclude=TABLE {}", name.replace('.', " "))));
        } else if let Some((name, cause)) = error.split_once(": target: ") {
            let exists = ["already", "multiple primary keys"].iter().any(|word| cause.contains(word));
            match name.strip_prefix("could not copy ") {
                Some(table) if cause.contains("violates") => {
                    choices.insert(format!("--exclude=TABLE {}", table.replace('.', " ")))
                }
                None if exists => choices.insert(format!("--assume={name}")),
                None if cause.contains("is not unique") || cause.contains("is duplicated") => {
                    choices.insert(format!("--exclude={name}"))
                }
                _ => false,
            };
        }
        assert!(choices.len() > before, "{log}");
    }
}

/// Returns the contents of each object in a plain dump: the words of a definition, or the sorted rows of a table's
/// data. The key is the name that the import uses for the object.
fn dumped_objects(uri: &str) -> BTreeMap<String, Vec<String>> {
    let (mut objects, mut name) = (BTreeMap::<String, Vec<String>>::new(), String::new());
    for line in check_output(Command::new("pg_dump").arg(uri), true, &[]).lines() {
        if line.starts_with("-- ") && line.contains("; Type: ") {
            let fields: Vec<_> =
                line.split("; ").filter_map(|field| Some(field.split_once(": ")?.1)).collect();
            name = format!("{} {} {}", fields[1], fields[2], fields[0]).replace(" - ", " ");
        } else if !line.is_empty()
            && !["--", "SET ", "\\restrict", "\\unrestrict"].iter().any(|start| line.starts_with(start))
        {
            let pieces =
                line.split(|c| c == ' ' && !name.starts_with("TABLE DATA")).filter(|piece| !piece.is_empty());
            objects.entry(name.clone()).or_default().extend(pieces.map(String::from));
        }
    }
    objects.iter_mut().filter(|(name, _)| name.starts_with("TABLE DATA")).for_each(|(_, rows)| rows.sort());
    objects
}

//! Runs SQL scripts through psql, and compares the output with that of PostgreSQL 15.18.
//!
//! `conformance/scripts/<topic>.sql` is fed to `psql -X -a -q`; `<topic>.out` is PostgreSQL's output, including errors.
//! Each script gets its own server and data directory. `SCRIPT=topic` selects one script. A first line of the form `--
//! start: ARGUMENTS` gives arguments for the server.

use redoubt_conformance::{Server, scratch_dir, unused_port};
use std::fs;
use std::path::{Path, PathBuf};

fn script_paths() -> Vec<PathBuf> {
    let dir = redoubt_conformance::project_path("conformance/scripts");
    let selected = std::env::var("SCRIPT").ok();
    let mut scripts: Vec<PathBuf> = fs::read_dir(dir)
        .expect("conformance/scripts exists")
        .map(|entry| entry.expect("the directory can be listed").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "sql"))
        .filter(|path| {
            selected.as_ref().is_none_or(|name| path.file_stem().is_some_and(|stem| stem == name.as_str()))
        })
        .collect();
    scripts.sort();
    assert!(!scripts.is_empty(), "no script is called {selected:?}");
    scripts
}

/// Runs a script and returns psql's output, with stderr interleaved where it occurred.
fn run_script(script: &Path, settings: &[&str]) -> String {
    let name = script.file_stem().expect("a script has a name").to_string_lossy().into_owned();
    let scratch = scratch_dir(&format!("{name}-{}", settings.len()));
    let source = fs::read(script).expect("the script can be read");
    let source = String::from_utf8_lossy(&source);
    let arguments = source.lines().next().and_then(|line| line.strip_prefix("-- start:")).unwrap_or_default();
    let server = Server::start_with(
        &scratch.join("data"),
        unused_port(),
        &Vec::from_iter(arguments.split_whitespace().chain(settings.iter().copied())),
    );
    let file = scratch.join("out");
    let output = fs::File::create(&file).expect("the scratch directory is writable");
    let errors = output.try_clone().expect("file handles can be copied");
    let dir = script.parent().expect("a script lies in a directory");
    let mut command = server.psql_command();
    command.current_dir(dir).arg("-aqf").arg(script).stdout(output).stderr(errors);
    let status = command.status().expect("psql is installed");
    assert!(status.success(), "{name}: psql ended with {status}\n{}", server.log_tail());
    // Messages refer to the script by the path that was passed to psql.
    let text = String::from_utf8_lossy(&fs::read(&file).expect("psql wrote its output")).into_owned();
    text.replace(&format!("{}/", dir.display()), "")
}

/// Distributes the scripts among tests with the given names, which run in parallel.
macro_rules! parts {
    ($($name:ident)*) => {
        const PARTS: &[&str] = &[$(stringify!($name)),*];
        $(#[test]
        fn $name() {
            check_script_group(stringify!($name));
        })*
    };
}
parts!(part_1 part_2 part_3 part_4 part_5 part_6 part_7 part_8);

fn check_script_group(name: &str) {
    let dealt = script_paths().into_iter().zip(PARTS.iter().cycle());
    check_scripts(dealt.filter(|(_, part)| **part == name).map(|(script, _)| script).collect(), &[]);
}

/// After a refused COPY FROM STDIN, psql 15.20 skips the script up to the next `\.`, and 15.18 does not.
#[test]
fn every_copy_from_stdin_has_its_end_marker() {
    for script in script_paths() {
        let text =
            String::from_utf8_lossy(&fs::read(&script).expect("the script can be read")).to_lowercase();
        let copies =
            text.lines().filter(|line| !line.starts_with("--") && line.contains("from stdin")).count();
        let markers = text.lines().filter(|line| line.starts_with("\\.")).count();
        assert!(
            copies <= markers,
            "{}: for a COPY that is refused, use \\copy from '/dev/null'",
            script.display()
        );
    }
}

#[test]
fn rechecking_every_row_and_looking_ahead_do_not_change_results() {
    const SETTINGS: &[&str] = &["-c", "redoubt.recheck_all_rows=on", "-c", "redoubt.always_look_ahead=on"];
    const SCRIPT_FILES: &str = "changing_shapes changing_views current_of dml dml_plain foreign_keys_of_partitions \
                          foreign_keys_to_partitions inheritance merge merge_trees partition_triggers partitions \
                          postgres_fdw rechecks rules triggers";
    let is_chosen = |script: &PathBuf| {
        SCRIPT_FILES.split(' ').any(|topic| script.file_stem().is_some_and(|stem| stem == topic))
    };
    check_scripts(script_paths().into_iter().filter(is_chosen).collect(), SETTINGS);
    // Only a volatile function call reveals that the row was evaluated a second time.
    let server = Server::start_with(&scratch_dir("recheck-all").join("data"), unused_port(), SETTINGS);
    server.psql("CREATE SEQUENCE s; CREATE TABLE t AS SELECT 0 AS n");
    assert_eq!(server.psql("UPDATE t SET n = nextval('s') RETURNING n"), "2");
}

/// Runs the scripts `moved_expressions.sql` and `unread_values.sql` on a version 18 cluster. PostgreSQL 18 gives the
/// same output for them as PostgreSQL 15.
#[test]
fn moved_expressions_and_unread_values_give_the_same_results_on_18() {
    const SCRIPT_FILES: [&str; 2] = ["moved_expressions.sql", "unread_values.sql"];
    let is_chosen = |script: &PathBuf| SCRIPT_FILES.iter().any(|topic| script.ends_with(topic));
    check_scripts(script_paths().into_iter().filter(is_chosen).collect(), &["--postgres-version", "18"]);
}

/// Runs the scripts that test how statements finish, using a version 18 cluster. PostgreSQL 18 gives the same output
/// for them as PostgreSQL 15.
#[test]
fn statement_completion_scripts_pass_on_postgres_18() {
    const SCRIPT_FILES: [&str; 3] =
        ["ddl_beside_statements.sql", "loop_batches.sql", "statements_left_early.sql"];
    let is_chosen = |script: &PathBuf| SCRIPT_FILES.iter().any(|topic| script.ends_with(topic));
    check_scripts(script_paths().into_iter().filter(is_chosen).collect(), &["--postgres-version", "18"]);
}

fn check_scripts(scripts: Vec<PathBuf>, settings: &[&str]) {
    let mut failed = Vec::new();
    for script in scripts {
        let expected = fs::read_to_string(script.with_extension("out")).unwrap_or_else(|error| {
            panic!("{}: {error}", script.with_extension("out").display());
        });
        let got = run_script(&script, settings);
        if got != expected {
            let line = got.lines().zip(expected.lines()).take_while(|(a, b)| a == b).count();
            let show = |text: &str| {
                text.lines().skip(line.saturating_sub(3)).take(12).collect::<Vec<_>>().join("\n")
            };
            eprintln!(
                "== {}, line {} of the output\n-- expected\n{}\n-- got\n{}\n",
                script.display(),
                line + 1,
                show(&expected),
                show(&got)
            );
            failed.push(script.file_stem().expect("a script has a name").to_string_lossy().into_owned());
        }
    }
    assert!(failed.is_empty(), "scripts that differ: {failed:?}");
}

#[test]
fn text_search_dictionaries_are_read_from_tsearch_data() {
    let dir = scratch_dir("dictionary_files");
    for (name, text) in [
        ("own.dict", "pony/S\nlock/SU\n"),
        ("own.affix", "PFX U Y 1\nPFX U 0 un .\nSFX S Y 2\nSFX S y ies y\nSFX S 0 s [^y]\n"),
        ("own.syn", "fort redoubt\n"),
        ("own.ths", "write ahead log : wal\n"),
        ("own.stop", "very\n"),
    ] {
        fs::write(dir.join(name), text).expect("the scratch directory is writable");
    }
    let setting = format!("redoubt.tsearch_data={}", dir.display());
    let server = Server::start_with(&dir.join("data"), redoubt_conformance::unused_port(), &["-c", &setting]);
    server.psql(
        "CREATE TEXT SEARCH DICTIONARY i (TEMPLATE = ispell, DictFile = own, AffFile = own);
         CREATE TEXT SEARCH DICTIONARY s (TEMPLATE = synonym, Synonyms = own);
         CREATE TEXT SEARCH DICTIONARY t (TEMPLATE = thesaurus, DictFile = own, Dictionary = simple);
         CREATE TEXT SEARCH DICTIONARY w (TEMPLATE = simple, StopWords = own);
         CREATE TEXT SEARCH CONFIGURATION c (COPY = simple);
         ALTER TEXT SEARCH CONFIGURATION c ALTER MAPPING FOR asciiword WITH t, s, i, w",
    );
    let found = server
        .psql("SELECT strip(to_tsvector('c', 'Ponies write very unlocks write ahead log Fort unpony'))");
    assert_eq!(found.trim(), "'lock' 'pony' 'redoubt' 'unpony' 'wal' 'write'");
    server.psql(
        "CREATE SCHEMA other; CREATE TEXT SEARCH DICTIONARY other.d (TEMPLATE = simple); SET search_path = public, other;
         CREATE TEXT SEARCH DICTIONARY by_path (TEMPLATE = thesaurus, DictFile = own, Dictionary = d);
         ALTER TEXT SEARCH DICTIONARY t (Dictionary = d)",
    );
    assert_eq!(server.psql("SELECT to_tsvector('c', 'write ahead log')"), "'wal':1");
    let outside = server.try_psql("ALTER TEXT SEARCH DICTIONARY s (Synonyms = 'data/../own')");
    assert!(outside.is_err_and(|error| error.contains("invalid text search configuration file name")));
}

//! `make conformance`: runs PostgreSQL's own test suites, unmodified, against Redoubt and reports a score.
//!
//! Without arguments, runs everything and writes `score.json`, `score.svg` and `todo.txt`. With file names, runs only
//! those files (after the first file of the schedule, which creates the shared tables) and prints every difference.
//!
//! - `--accept` rewrites the lists in `passing/`.
//! - `--executor=datafusion` runs every query of the files in both executors and compares the results.
//! - `--core` runs only the regression and isolation suites.
//! - `--contrib` runs only the suites of PL/pgSQL and the other extensions, or of the named extensions.
//! - `--postgis` runs only PostGIS's suite, or the named files of it.
//! - `--work` runs the suite on both servers and lists the statements that read ten times as many blocks as in
//!   PostgreSQL.

use redoubt_conformance::{
    BLOCK_COUNT_SETTINGS, ContribSuite, Difference, ErrorCounts, ExecutorProxy, ExpectedExchange, FileRun,
    PostgisSuite, ReferenceRecordings, Score, StatementMatch, Suite, SuiteRun, TestServer, block_read_report,
    copy_suite_for_postgres_user, draw_chart, project_path, redoubt_binary, score_file, scratch_dir,
    unused_port,
};
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::{Command, ExitCode};

/// The option that compares the row executor with DataFusion.
const BOTH_EXECUTORS_FLAG: &str = "--executor=datafusion";
/// The option that runs the extensions' suites.
const CONTRIB_FLAG: &str = "--contrib";
const CORE_FLAG: &str = "--core";
const POSTGIS_FLAG: &str = "--postgis";
const BLOCK_READS_FLAG: &str = "--work";
/// The maximum number of reasons listed for queries that could not run in DataFusion.
const MAX_REASONS_LISTED: usize = 60;

fn main() -> ExitCode {
    let (options, names): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|argument| argument.starts_with("--"));
    let has = |name: &str| options.iter().any(|option| option == name);
    let (accept, both) = (has("--accept"), has(BOTH_EXECUTORS_FLAG));
    if let Some(unknown) = options.iter().find(|option| {
        !["--accept", BOTH_EXECUTORS_FLAG, CONTRIB_FLAG, CORE_FLAG, POSTGIS_FLAG, BLOCK_READS_FLAG]
            .contains(&option.as_str())
    }) {
        eprintln!("conformance: {unknown} is not an option");
        return ExitCode::from(2);
    }
    let result = match (both, names.is_empty()) {
        _ if has(CONTRIB_FLAG) => run_contrib_suites(&names, accept),
        _ if has(POSTGIS_FLAG) => run_postgis_suite(&names, accept),
        _ if has(BLOCK_READS_FLAG) => compare_block_reads(),
        (true, _) => compare_executors(&names),
        (false, true) if has(CORE_FLAG) => run_core_suites(accept),
        (false, true) => run_core_suites(accept)
            .and_then(|()| run_contrib_suites(&[], accept))
            .and_then(|()| run_postgis_suite(&[], accept)),
        (false, false) => run_named_files(&names),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("conformance: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints a progress line to standard error. On a terminal it overwrites the previous one.
fn print_progress(text: &str) {
    let mut out = std::io::stderr();
    // A failure to print progress is ignored.
    let _shown = if out.is_terminal() { write!(out, "\r\x1b[K{text}") } else { writeln!(out, "{text}") };
    let _flushed = out.flush();
}

fn write_report_file(suite: &Suite, name: &str, content: &str) -> Result<(), String> {
    let path = suite.results_dir().join(name);
    std::fs::write(&path, content).map_err(|error| format!("{}: {error}", path.display()))
}

fn start_suite_run(suite: &Suite, home: &Path, name: &str, database: &str) -> Result<SuiteRun, String> {
    let target = TestServer::redoubt(suite, redoubt_binary(), home.join(name), unused_port());
    SuiteRun::start(suite, target, home.join(format!("{name}-output")), database)
}

/// Returns the commit under test: `REDOUBT_COMMIT` if it is set, and otherwise the commit of the checkout.
fn commit_under_test() -> String {
    if let Ok(named) = std::env::var("REDOUBT_COMMIT") {
        return named;
    }
    let output =
        Command::new("git").args(["describe", "--always", "--dirty"]).current_dir(project_path("")).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_string()).unwrap_or_default()
}

fn run_core_suites(accept: bool) -> Result<(), String> {
    let suite = Suite::fetch()?;
    println!("PostgreSQL's suite {}", suite.version);
    let reference = ReferenceRecordings::load_or_record(&suite, print_progress)?;
    print!("{}", reference.summary());
    let home = scratch_dir("conformance");
    let mut score = Score { version: suite.version.clone(), commit: commit_under_test(), ..Score::default() };
    let (mut todo, mut listing) = (ErrorCounts::default(), String::new());
    let run = start_suite_run(&suite, &home, "regress", "regression")?;
    score.failed_set_up_statements.clone_from(&run.failed_set_up_statements);
    for file in run_schedule(&suite, run)? {
        let name = &file.name;
        let expected = reference.expected_for_file(name)?;
        let (judged, compared) = score_file(&file, &expected);
        if judged.crashed {
            println!("CRASH in {name}, at: {}\n{}", last_statement(&file), file.crash_log);
        }
        if judged.hung {
            println!("HANG in {name}, at: {}", last_statement(&file));
        }
        for internal in &judged.internal_errors {
            println!("XX000 in {name}: {internal}");
        }
        listing += &format_differences(&file, &expected, &compared);
        todo.add(name, &expected, &file.exchanges, &compared);
        score.files.push(judged);
    }
    let path = home.join("differences.txt");
    std::fs::write(&path, listing).map_err(|error| format!("{}: {error}", path.display()))?;
    let mut isolation = start_suite_run(&suite, &home, "isolation", "isolation_regression")?;
    for name in suite.isolation_specs()? {
        print_progress(&format!("spec {name}"));
        score.add_spec(&isolation.run_spec(&name)?);
    }
    drop(isolation);
    print_progress("");
    println!("{}", score.format_table());
    println!("{}", todo.format_most_frequent(30));
    let json = serde_json::to_string_pretty(&score.to_json()).map_err(|error| error.to_string())?;
    write_report_file(&suite, "score.json", &(json + "\n"))?;
    write_report_file(&suite, "score.svg", &draw_chart(&score))?;
    write_report_file(&suite, "todo.txt", &todo.format_most_frequent(100))?;
    println!("Everything is in {}", home.display());
    if accept {
        write_passing_lists(&suite, &score)?;
    }
    Ok(())
}

fn run_schedule(suite: &Suite, mut run: SuiteRun) -> Result<Vec<FileRun>, String> {
    let (groups, mut files) = (suite.regress_groups()?, Vec::new());
    for (index, group) in groups.iter().enumerate() {
        print_progress(&format!("group {} of {}", index + 1, groups.len()));
        files.extend(run.run_group(group)?);
    }
    Ok(files)
}

/// Returns the last statement sent to the server, which is the one that caused a crash or hang.
fn last_statement(file: &FileRun) -> String {
    file.exchanges.last().map(|exchange| exchange.statement.trim().to_string()).unwrap_or_default()
}

/// Writes the names of the files and specs that pass now to the lists in `passing/`, which a test then requires to keep
/// passing. The first file of the schedule always runs, whether it passes or not, because it creates the shared tables.
fn write_passing_lists(suite: &Suite, score: &Score) -> Result<(), String> {
    let list = |names: Vec<&str>| names.into_iter().map(|name| format!("{name}\n")).collect::<String>();
    let files = score.files.iter().filter(|file| file.passed).map(|file| file.name.as_str()).collect();
    let specs = score.spec_results.iter().filter(|spec| spec.1).map(|spec| spec.0.as_str()).collect();
    write_report_file(suite, "passing/files", &list(files))?;
    write_report_file(suite, "passing/specs", &list(specs))
}

/// Runs the named files and specs, and prints each difference from PostgreSQL's output.
fn run_named_files(names: &[String]) -> Result<(), String> {
    let suite = Suite::fetch()?;
    let (scheduled, known) = (suite.regress_files()?, suite.isolation_specs()?);
    if let Some(unknown) = names.iter().find(|name| !scheduled.contains(name) && !known.contains(name)) {
        return Err(format!("{unknown} is neither in the schedule of the suite nor a spec"));
    }
    let home = scratch_dir("conformance");
    let (specs, names): (Vec<String>, Vec<String>) =
        names.iter().cloned().partition(|name| !scheduled.contains(name));
    if !specs.is_empty() {
        let mut isolation = start_suite_run(&suite, &home, "isolation", "isolation_regression")?;
        for name in &specs {
            let run = isolation.run_spec(name)?;
            let verdict = if run.passed { "passes" } else { "does not pass" };
            println!("{name}: {verdict}{}", if run.hung { ", HANGS" } else { "" });
        }
        print!("{}", isolation.regression_diffs());
    }
    if names.is_empty() {
        return Ok(());
    }
    let reference = ReferenceRecordings::load_or_record(&suite, print_progress)?;
    let mut run = start_suite_run(&suite, &home, "regress", "regression")?;
    if let Some(first) = scheduled.first().filter(|first| !names.contains(first)) {
        run.run_file(first)?;
    }
    let (groups, mut files) = (suite.regress_groups()?, Vec::new());
    for together in names.chunk_by(|a, b| groups.iter().any(|group| group.contains(a) && group.contains(b))) {
        files.extend(run.run_group(together)?);
    }
    for file in files {
        let name = &file.name;
        let expected = reference.expected_for_file(name)?;
        let (score, compared) = score_file(&file, &expected);
        print!("{}", format_differences(&file, &expected, &compared));
        let verdict = if score.passed { "passes whole" } else { "does not pass whole" };
        println!("{name}: {} of {} statements, {verdict}", score.matched_statements, score.total_statements);
        if score.crashed || score.hung {
            println!("CRASH or HANG at: {}\n{}", last_statement(&file), file.crash_log);
        }
    }
    println!(
        "pg_regress's own differences are in {}",
        home.join("regress-output/regression.diffs").display()
    );
    Ok(())
}

/// Formats each statement whose result differs, with its file and the kind of difference.
fn format_differences(file: &FileRun, expected: &[ExpectedExchange], compared: &[StatementMatch]) -> String {
    let describe = |(expected, compared): (&ExpectedExchange, &StatementMatch)| {
        let (name, theirs) = (&file.name, &expected.first_recording);
        let statement = theirs.statement.trim();
        match *compared {
            StatementMatch::Same(_) => String::new(),
            StatementMatch::Missing => format!("== {name}, never sent: {statement}\n"),
            StatementMatch::Differs(at) => {
                let ours = &file.exchanges[at];
                let kind = Difference::classify(theirs, ours).name();
                format!(
                    "== {name}, {kind}: {statement}\n{}",
                    diff_lines(&theirs.response_text(), &ours.response_text())
                )
            }
        }
    };
    expected.iter().zip(compared).map(describe).collect()
}

/// Runs the suites of all extensions. If extensions are named, runs only their suites and prints each difference.
fn run_contrib_suites(names: &[String], accept: bool) -> Result<(), String> {
    let suite = Suite::fetch()?;
    let mut all = ContribSuite::all(&suite)?;
    if let Some(unknown) = names.iter().find(|name| all.iter().all(|contrib| contrib.name != *name)) {
        return Err(format!("{unknown} is not an extension with a suite"));
    }
    all.retain(|contrib| names.is_empty() || names.iter().any(|name| name == contrib.name));
    let (mut passing, mut has_fallen) = (String::new(), false);
    for contrib in &all {
        let mut score = Score::default();
        for (file, expected) in contrib.run(&suite)?.0.iter().zip(contrib.expected_exchanges(&suite)?) {
            let (judged, compared) = score_file(file, &expected);
            if !names.is_empty() {
                print!("{}", format_differences(file, &expected, &compared));
            }
            if judged.crashed || judged.hung {
                println!("CRASH or HANG at: {}\n{}", last_statement(file), file.crash_log);
                has_fallen = true;
            }
            judged.internal_errors.iter().for_each(|internal| println!("XX000 in {}: {internal}", file.name));
            if judged.passed {
                passing += &format!("{}/{}\n", contrib.name, file.name);
            }
            score.files.push(judged);
        }
        let (matched, total) = score
            .files
            .iter()
            .fold((0, 0), |sum, file| (sum.0 + file.matched_statements, sum.1 + file.total_statements));
        let (passed, files) = (score.files_passed(), score.files.len());
        println!("{:20} {passed:2} of {files:2} files, {matched:4} of {total:4} statements", contrib.name);
    }
    if has_fallen {
        return Err("the server fell".into());
    }
    if accept && names.is_empty() { write_report_file(&suite, "passing/contrib", &passing) } else { Ok(()) }
}

/// Runs and scores PostGIS's suite. If files are named, runs only those and prints the lines that differ.
fn run_postgis_suite(names: &[String], accept: bool) -> Result<(), String> {
    let suite = PostgisSuite::start()?;
    let files = if names.is_empty() { suite.files()? } else { names.to_vec() };
    let (mut passing, mut matched, mut total) = (Vec::new(), 0, 0);
    for name in &files {
        let run = suite.run_file(name)?;
        let right = run.expected_line_count - run.missing_lines.len();
        (matched, total) = (matched + right, total + run.expected_line_count);
        if run.passed {
            passing.push(format!("{name}\n"));
        } else {
            println!("postgis/{name}: {right} of {} lines", run.expected_line_count);
        }
        if !names.is_empty() {
            print!("{}", run.format_differences());
        }
    }
    let score = format!("{} of {} files, {matched} of {total} lines", passing.len(), files.len());
    println!("{:20} {score}", "postgis");
    if !accept || !names.is_empty() {
        return Ok(());
    }
    let path = project_path("conformance/passing/postgis");
    std::fs::write(&path, format!("# {score}\n{}", passing.concat()))
        .map_err(|error| format!("{}: {error}", path.display()))
}

/// Runs the queries of the named files, or of all files, in both executors and compares the results.
fn compare_executors(names: &[String]) -> Result<(), String> {
    let suite = Suite::fetch()?;
    let scheduled = suite.regress_files()?;
    if let Some(unknown) = names.iter().find(|name| !scheduled.contains(name)) {
        return Err(format!("{unknown} is not in the schedule of the suite"));
    }
    let home = scratch_dir("executors");
    let target = TestServer::redoubt(&suite, redoubt_binary(), home.join("regress"), unused_port());
    let mut both = None;
    let mut run = SuiteRun::start_with_proxy(&suite, target, home.join("output"), "regression", |port| {
        let proxy = ExecutorProxy::start(port).map_err(|error| format!("the proxy: {error}"))?;
        let port = proxy.port;
        both = Some(proxy);
        Ok(port)
    })?;
    let both = both.ok_or("the proxy was not started")?;
    // The first file of the schedule creates the tables that the others read.
    let is_wanted = |(at, name): &(usize, &String)| names.is_empty() || *at == 0 || names.contains(name);
    let files: Vec<&String> = scheduled.iter().enumerate().filter(is_wanted).map(|(_, name)| name).collect();
    let (mut shown, mut fallen) = (0, Vec::new());
    for (index, name) in files.iter().enumerate() {
        print_progress(&format!("{} of {}: {name}", index + 1, files.len()));
        both.begin_file(name);
        let file = run.run_file(name)?;
        if file.crashed || file.hung {
            println!("CRASH or HANG in {name}, at: {}\n{}", last_statement(&file), file.crash_log);
            fallen.push(name.as_str());
        }
        for new in &both.tally().mismatches[shown..] {
            println!("{new}");
            shown += 1;
        }
    }
    print_progress("");
    let tally = both.tally();
    println!("{}", tally.summary(MAX_REASONS_LISTED));
    match (tally.mismatches.len(), fallen.is_empty()) {
        (0, true) => Ok(()),
        (0, false) => Err(format!("the server fell in {}", fallen.join(", "))),
        (count, _) => Err(format!("the executors disagree about {count} queries")),
    }
}

/// Returns a diff of two outputs: `-` marks PostgreSQL's lines and `+` marks Redoubt's.
fn diff_lines(theirs: &str, ours: &str) -> String {
    let (theirs, ours): (Vec<&str>, Vec<&str>) = (theirs.lines().collect(), ours.lines().collect());
    let same_start = theirs.iter().zip(&ours).take_while(|(a, b)| a == b).count();
    let same_end = theirs[same_start..]
        .iter()
        .rev()
        .zip(ours[same_start..].iter().rev())
        .take_while(|(a, b)| a == b)
        .count();
    let part = |sign: char, lines: &[&str]| {
        let lines = &lines[same_start..lines.len() - same_end];
        lines.iter().map(|line| format!("{sign} {line}\n")).collect::<String>()
    };
    part('-', &theirs) + &part('+', &ours)
}

/// Runs the suite on both servers, and compares the numbers of blocks that they read.
fn compare_block_reads() -> Result<(), String> {
    let home = scratch_dir("work");
    let suite = copy_suite_for_postgres_user(&Suite::fetch()?, &home)?;
    let run = |mut target: TestServer, name: &str| {
        target.settings = BLOCK_COUNT_SETTINGS;
        let mut run = SuiteRun::start(&suite, target, home.join(format!("{name}-output")), "regression")?;
        for file in suite.regress_files()? {
            print_progress(&format!("{name}: {file}"));
            run.run_file(&file)?;
        }
        Ok::<_, String>(run)
    };
    let theirs =
        run(TestServer::postgres(&suite, &[], home.join("postgresql"), unused_port()), "PostgreSQL")?;
    let ours =
        run(TestServer::redoubt(&suite, redoubt_binary(), home.join("redoubt"), unused_port()), "Redoubt")?;
    print_progress("");
    print!("{}", block_read_report(&ours.target, &theirs.target)?);
    drop((ours, theirs));
    std::fs::remove_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))
}
